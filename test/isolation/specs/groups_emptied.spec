# The last job leaves a group while a worker has the group's ticket. Then the worker rolls back.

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

# The ticket is back, without a job. That is no damage: the next worker removes it, or gets the next job by it.
permutation cancel begin dequeue commit rollback tickets verify dequeue tickets verify
permutation cancel begin dequeue commit rollback enqueue tickets dequeue verify
