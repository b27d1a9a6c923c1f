SELECT coalesce(array_agg(job_id), '{}') AS ids, coalesce(array_agg(token), '{}') AS tokens
	FROM jobq.dequeue('g', 10, wait => '100 ms') \gset
\sleep 20 ms
SELECT count(*) FROM jobq.complete_many(:ids, :tokens);
