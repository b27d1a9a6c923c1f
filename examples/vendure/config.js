// The shop's configuration. Vendure and jobq both use the database named by the PG variables.
'use strict';

const { randomUUID } = require('crypto');
const { DefaultLogger, DefaultSearchPlugin, LogLevel } = require('@vendure/core');
const { JobqStrategy } = require('./strategy');

module.exports = {
	// The lease is short so that the demo recovers quickly.
	jobQueueOptions: { jobQueueStrategy: new JobqStrategy({ lease: '10 s' }) },
	apiOptions: { hostname: '127.0.0.1', port: 0, cors: false },
	authOptions: {
		tokenMethod: 'bearer',
		superadminCredentials: { identifier: 'admin', password: randomUUID() },
	},
	dbConnectionOptions: { type: 'postgres', synchronize: true },
	paymentOptions: { paymentMethodHandlers: [] },
	logger: new DefaultLogger({ level: LogLevel.Error }),
	plugins: [DefaultSearchPlugin.init({})],
};
