-- Prints a step for each public function that steps.txt does not call (see all_steps() in run.sh).
-- The drivers reject generated steps for procedures, or with types not listed here, so those need a
-- handwritten step in steps.txt.
SELECT format(E'\ncall %1$s resolves\n\tsql SELECT 1 FROM jobq.%1$I(%s) WHERE false\n%s\tnone', p.proname,
	string_agg('$' || a.n, ', ' ORDER BY a.n),
	string_agg(E'\targ ' || coalesce(v.value, a.type::text) || E'\n', '' ORDER BY a.n))
FROM pg_proc p
	LEFT JOIN unnest(p.proargtypes::regtype[]) WITH ORDINALITY a (type, n) ON true
	LEFT JOIN (VALUES ('text'::regtype, 'text a'), ('int', 'int 1'), ('bigint', 'bigint 1'),
		('boolean', 'bool true'), ('jsonb', 'json {}'), ('interval', 'interval 1 s'),
		('timestamptz', 'time 2020-02-03T04:05:06Z'), ('text[]', 'texts a'), ('bigint[]', 'bigints 1'))
		v (type, value) USING (type)
WHERE p.pronamespace = 'jobq'::regnamespace AND p.proname !~ '^_'
	AND p.proname <> 'discard_outbox' -- superuser-only, and takes a uuid
	AND strpos(:'called', 'jobq.' || p.proname || '(') = 0
GROUP BY p.proname
ORDER BY p.proname;
