// Stands in for the application's login in the manual's dashboard examples.
'use strict';

exports.currentUser = async ({ headers }) => ({
	email: 'ada@example.org',
	isAdmin: (headers.get?.('cookie') ?? headers.cookie) === 'role=admin',
});
