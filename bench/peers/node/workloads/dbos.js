// DBOS in its fastest mode: the caller runs each workflow itself, with a connection for each slot.
'use strict';

const { DBOS } = require('@dbos-inc/dbos-sdk');
const { range, slots, url, withoutQueue, workload } = require('./common');

const settings = { systemDatabasePoolSize: slots + 2, logLevel: 'error' };
const child = DBOS.registerWorkflow(async (n) => n, { name: 'child' });
const handlers = {
	async steps() {
		for (const i of range(3)) await DBOS.runStep(async () => i, { name: `s${i}` });
	},
	async children() {
		const handles = [];
		for (const n of range(10)) handles.push(await DBOS.startWorkflow(child)(n));
		const results = [];
		for (const handle of handles) results.push(await handle.getResult());
		return results;
	},
};
const workflow = DBOS.registerWorkflow(handlers[workload], { name: 'compare' });
DBOS.setConfig({ name: 'compare', systemDatabaseUrl: url, ...settings });

exports.package = '@dbos-inc/dbos-sdk';

exports.setup = async () => {
	await DBOS.launch();
	return settings;
};

exports.producer = async () => {
	await DBOS.launch();
	return withoutQueue(workflow);
};
