-- Expects the psql variables :payload and :keep. The payload arrays are built up front, to keep
-- their cost out of the measurements.
CREATE EXTENSION jobq;
SELECT jobq.create_queue('q', keep_completed => :'keep');
CREATE TABLE payloads (n int, list jsonb);
INSERT INTO payloads
	SELECT n, (SELECT jsonb_agg(:'payload'::jsonb) FROM generate_series(1, n))
	FROM unnest('{100,1000}'::int[]) n;
