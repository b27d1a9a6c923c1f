-- Describe all of the extension's objects as text that does not depend on OIDs.
WITH relation AS (
	SELECT * FROM pg_class WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
), member AS (
	SELECT d.* FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
	WHERE d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND e.extname = 'jobq'
)
SELECT concat_ws(' ', 'function', p.oid::regprocedure, pg_get_functiondef(p.oid),
	p.proowner::regrole, p.proacl)
FROM pg_proc p WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
UNION ALL
SELECT concat_ws(' ', 'relation', c.oid::regclass, c.relkind, c.relpersistence, c.relreplident,
	c.relowner::regrole, c.relacl, c.reloptions)
FROM relation c
UNION ALL
SELECT concat_ws(' ', 'column', c.oid::regclass, a.attnum, a.attname,
	format_type(a.atttypid, a.atttypmod), a.attcollation::regcollation, a.attnotnull,
	a.attidentity, a.attgenerated, a.attstorage, a.attcompression, a.attstattarget,
	ARRAY(SELECT o FROM unnest(a.attoptions) o WHERE starts_with(o, 'n_distinct')), a.attacl,
	pg_get_expr(d.adbin, d.adrelid))
FROM relation c
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
	LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
UNION ALL
SELECT concat_ws(' ', 'schema', n.nspname, n.nspowner::regrole, n.nspacl)
FROM pg_namespace n WHERE n.nspname IN ('jobq', 'jobq_internal')
UNION ALL
SELECT concat_ws(' ', 'type', t.oid::regtype, t.typtype, t.typlen, t.typstorage, t.typinput,
	t.typoutput, t.typreceive, t.typsend, t.typbasetype::regtype, t.typacl,
	(SELECT array_agg(e.enumlabel ORDER BY e.enumsortorder) FROM pg_enum e WHERE e.enumtypid = t.oid))
FROM pg_type t WHERE t.typnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
UNION ALL
SELECT concat_ws(' ', 'cast', c.castsource::regtype, c.casttarget::regtype, c.castfunc::regproc,
	c.castcontext, c.castmethod)
FROM member m JOIN pg_cast c ON (c.tableoid, c.oid) = (m.classid, m.objid)
UNION ALL
SELECT concat_ws(' ', 'initial', pg_describe_object(i.classoid, i.objoid, i.objsubid), i.initprivs)
FROM member m JOIN pg_init_privs i ON i.classoid = m.classid AND i.objoid = m.objid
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
