-- Generate a 19 kB text payload: a 3,800-word email drawn from a 500-word vocabulary.
SELECT jsonb_build_object('to', 'alice@example.com', 'subject', 'Your report for March',
	'body', string_agg(left(md5((abs(hashint4(n)) % 500)::text), 4), ' '))
FROM generate_series(1, 3800) n;
