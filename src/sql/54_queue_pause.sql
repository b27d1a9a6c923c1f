-- Who has paused a queue or a group and why, and purge_queue() in steps. The update from version
-- 0.1.0 drops its functions of the same names.

CREATE TABLE jobq.pause (
	queue_id  int NOT NULL,
	since     timestamptz NOT NULL,
	paused_by text NOT NULL,
	reason    text,
	group_key text COLLATE "C" NOT NULL DEFAULT '',
	PRIMARY KEY (queue_id, group_key)
);
SELECT pg_catalog.pg_extension_config_dump('jobq.pause', '');
REVOKE ALL ON jobq.pause FROM PUBLIC;
COMMENT ON TABLE jobq.pause IS
'One row per paused queue or group: who has paused it, when and why. For a queue, group_key is
empty. What was paused before version 0.2.0 has no row.';

CREATE FUNCTION jobq.pause_queue(queue text, reason text DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_queue';
CREATE FUNCTION jobq.purge_queue(queue text, states text[] DEFAULT '{ready,delayed}',
	max_jobs int DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_purge_queue';
REVOKE ALL ON FUNCTION jobq.pause_queue, jobq.purge_queue FROM PUBLIC;
COMMENT ON FUNCTION jobq.pause_queue IS
'Stops workers and handlers from taking jobs of a queue until resume_queue. Active jobs continue,
and enqueue works.
- reason: for people (1 .. 1000 bytes). The view queues shows it, with the role and the time
Errors: 42704 if the queue does not exist, 22004 if queue is NULL, 22023 if reason is empty or too
long.';
COMMENT ON FUNCTION jobq.purge_queue IS
'Deletes the jobs of a queue that are in one of the states, and returns how many it has deleted.
- states: ready, delayed, pending, dead, and completed, which stands for the whole history
- max_jobs: the most jobs to delete, in the order of these states; NULL deletes all
The call skips jobs that another transaction has locked. If it deletes a dead letter that blocks a
group, the group continues.
Errors: 42704 if the queue does not exist, 22023 if a state is unknown or active or max_jobs is less
than 1, 22004 if queue or a state is NULL.';

-- Reads only the tickets of blocked groups, so the number of other groups does not matter.
-- ALTER EXTENSION UPDATE replaces the view of version 0.1.0.
CREATE OR REPLACE VIEW jobq.blocked_groups WITH (security_barrier) AS
SELECT q.name AS queue,
	g.group_key,
	h.reason,
	h.dead_job,
	h.since,
	p.paused_by
FROM jobq.blocked_group h
	JOIN jobq.job_group g ON g.id = h.group_id
	JOIN jobq.queue q ON q.id = g.queue_id
	LEFT JOIN jobq.pause p ON p.queue_id = g.queue_id AND p.group_key = g.group_key
WHERE jobq._may_read(q.id);
COMMENT ON VIEW jobq.blocked_groups IS
'Groups that wait for unblock_group() or resume_group(), and since when. reason: blocked (by
dead_job) or paused. paused_by: the role that has paused the group, if it is paused.';
