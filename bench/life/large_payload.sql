-- Generate a 19 kB structured payload: an order with 80 line items.
SELECT jsonb_build_object(
		'order', 1048576, 'currency', 'EUR', 'created', '2026-03-14T09:26:53Z', 'customer',
		jsonb_build_object('id', md5('customer')::uuid, 'name', 'Alice Example', 'email',
			'alice@example.com'),
		'items',
		jsonb_agg(jsonb_build_object(
			'id', md5(n::text)::uuid,
			'sku', 'SKU-' || upper(left(md5('sku' || n), 8)),
			'title',
			(ARRAY['Oak', 'Steel', 'Linen', 'Glass', 'Walnut'])[n % 5 + 1] || ' '
				|| (ARRAY['table', 'lamp', 'shelf', 'chair', 'frame', 'bowl', 'bench'])[n % 7 + 1]
				|| ', model ' || n * 37 % 1000,
			'url', 'https://shop.example.com/products/' || left(md5('url' || n), 12),
			'quantity', n % 4 + 1,
			'price', round(n * 7919 % 20000 / 100.0, 2),
			'gift', n % 9 = 0,
			'tags', jsonb_build_array('home', (ARRAY['sale', 'new', 'outlet'])[n % 3 + 1]))))
	FROM generate_series(1, 80) n;
