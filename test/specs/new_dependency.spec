# A job is enqueued, and perhaps completed, while a call that names it is under way.

setup { SELECT jobq.create_queue('first'), jobq.create_queue('q'); CREATE SEQUENCE named; }
teardown { SELECT jobq.drop_queue('first'), jobq.drop_queue('q', force => true); DROP SEQUENCE named; }

session s1
setup          { SET jobq.debug_point = 'after-snapshot'; }
step wait      { SELECT jobq.enqueue('q', after => ARRAY[last_value]) > 0 AS put FROM named; }
step run       { SELECT jobq.enqueue('q', after => ARRAY[last_value], after_dead => 'run') > 0 AS put FROM named; }
teardown       { RESET jobq.debug_point; }

session s2
step enqueue   { BEGIN; SELECT setval('named', jobq.enqueue('first')) > 0 AS put; }
step commit    { COMMIT; }
step complete  { SELECT jobq.complete(job_id, token, '7') FROM jobq.dequeue('first'); }

session hold
step hold      { SELECT pg_advisory_lock(hashtext('after-snapshot')); }
step go        { SELECT pg_advisory_unlock_all(); }
step result    { SELECT d.state, d.result FROM jobq.dependencies d, named WHERE d.on_job = last_value; }
step verify    { SELECT * FROM jobq.verify(); }

permutation hold enqueue wait commit complete go result verify
permutation hold enqueue run commit complete go result verify
permutation hold enqueue wait commit go complete result verify
