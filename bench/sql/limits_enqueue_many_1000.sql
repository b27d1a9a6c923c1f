-- :unique is as in limits_enqueue_1.sql. Keys are generated either way, so that generating them
-- does not skew the comparison. Two priorities are used to exercise aging.
\set k random(1, 1000000000000)
\set p random(1, 2)
WITH keys AS MATERIALIZED (SELECT ARRAY(
		SELECT 'order ' || (:k::bigint * 1000 + i) FROM generate_series(1, 1000) i) AS a)
	SELECT count(*)
	FROM keys,
		jobq.enqueue_many('q', (SELECT list FROM payloads WHERE n = 1000),
			priority => 1000 + :p::int, unique_keys => CASE WHEN :unique = 1 THEN a END)
	WHERE cardinality(a) = 1000;
