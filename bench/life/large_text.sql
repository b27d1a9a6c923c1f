-- A payload of 19 kB: a mail whose body has 3,800 words, out of 500 different ones.
SELECT jsonb_build_object('to', 'alice@example.com', 'subject', 'Your report for March',
	'body', string_agg(left(md5((abs(hashint4(n)) % 500)::text), 4), ' '))
FROM generate_series(1, 3800) n;
