# A queue is dropped while another transaction enqueues a job that depends on jobs in that queue.

setup { DO $$ BEGIN PERFORM jobq.create_queue('old'), jobq.create_queue('q'); END $$; }
setup { CREATE TABLE ids AS SELECT array_agg(job_id) AS ids FROM jobq.enqueue_many('old', '[1, 2]'); }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE ids; }

session s1
setup          { SET jobq.debug_point = 'after-snapshot'; }
step wait      { SELECT jobq.enqueue('q', '"waits"', after => ids) > 0 AS put FROM ids; }
step cancel    { SELECT jobq.enqueue('q', '"is cancelled"', after => ids, after_dead => 'cancel') > 0 AS put FROM ids; }
step run       { SELECT jobq.enqueue('q', '"runs"', after => ids, after_dead => 'run') > 0 AS put FROM ids; }
teardown       { RESET jobq.debug_point; }

session s2
step drop      { SELECT jobq.drop_queue('old', force => true); }

session hold
step hold      { SELECT pg_advisory_lock(hashtext('after-snapshot')); }
step go        { SELECT pg_advisory_unlock_all(); }
step result    { SELECT payload, state FROM jobq.jobs WHERE queue = 'q'; }
step verify    { SELECT * FROM jobq.verify(); }

permutation hold wait drop go result verify
permutation hold cancel drop go result verify
permutation hold run drop go result verify
