# A group's last job is cancelled while a dequeue holds the group's ticket, and the dequeue then
# rolls back.

setup { SELECT jobq.create_queue('q'); CREATE TABLE sent AS SELECT jobq.enqueue('q', '1', group_key => 'g') AS job_id; }
teardown { SELECT jobq.drop_queue('q', force => true); DROP TABLE sent; }

session admin
step cancel   { BEGIN; SELECT jobq.cancel(job_id) FROM sent; }
step commit   { COMMIT; }
step enqueue  { SELECT jobq.enqueue('q', '2', group_key => 'g') > 0 AS enqueued; }
step tickets
{
	SELECT count(*) FROM jobq_internal.ready r JOIN jobq_internal.queue q ON q.id = r.queue_id
	WHERE q.name = 'q';
}
step verify   { SELECT * FROM jobq.verify(); }

session worker
step begin    { BEGIN; }
step dequeue  { SELECT payload FROM jobq.dequeue('q'); }
step rollback { ROLLBACK; }

# The restored ticket has no job, which is not corruption. The next dequeue removes it, or uses it
# for a new job.
permutation cancel begin dequeue commit rollback tickets verify dequeue tickets verify
permutation cancel begin dequeue commit rollback enqueue tickets dequeue verify
