-- Describe all of the extension's objects as text that does not depend on OIDs.
WITH relation AS (
	SELECT * FROM pg_class WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
), member AS (
	SELECT d.* FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
	WHERE d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND e.extname = 'jobq'
)
SELECT concat_ws(' ', 'function', p.oid::regprocedure, pg_get_functiondef(p.oid), p.proacl)
FROM pg_proc p WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
UNION ALL
SELECT concat_ws(' ', 'relation', c.oid::regclass, c.relkind, c.relacl, c.reloptions)
FROM relation c
UNION ALL
SELECT concat_ws(' ', 'column', c.oid::regclass, a.attnum, a.attname,
	format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attstorage,
	pg_get_expr(d.adbin, d.adrelid))
FROM relation c
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
	LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
UNION ALL
SELECT 'index ' || pg_get_indexdef(c.oid) FROM relation c WHERE c.relkind = 'i'
UNION ALL
SELECT concat_ws(' ', 'constraint', o.conrelid::regclass, o.conname, pg_get_constraintdef(o.oid))
FROM pg_constraint o WHERE o.connamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
UNION ALL
SELECT concat_ws(' ', 'trigger', pg_get_triggerdef(t.oid), t.tgenabled)
FROM relation c JOIN pg_trigger t ON t.tgrelid = c.oid AND NOT t.tgisinternal
UNION ALL
SELECT concat_ws(' ', 'view', c.oid::regclass, pg_get_viewdef(c.oid))
FROM relation c WHERE c.relkind = 'v'
UNION ALL
SELECT concat_ws(' ', 'sequence', c.oid::regclass, s.seqtypid, s.seqstart, s.seqincrement, s.seqmax,
	s.seqmin, s.seqcache, s.seqcycle)
FROM relation c JOIN pg_sequence s ON s.seqrelid = c.oid
UNION ALL
SELECT concat_ws(' ', 'comment', pg_describe_object(d.classoid, d.objoid, d.objsubid),
	d.description)
FROM member m JOIN pg_description d ON d.classoid = m.classid AND d.objoid = m.objid
UNION ALL
SELECT 'member ' || pg_describe_object(m.classid, m.objid, m.objsubid) FROM member m
UNION ALL
SELECT concat_ws(' ', 'dumped', u.relid::regclass, u.condition)
FROM pg_extension e, unnest(e.extconfig, e.extcondition) u (relid, condition)
WHERE e.extname = 'jobq'
ORDER BY 1;
