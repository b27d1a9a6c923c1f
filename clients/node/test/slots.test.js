// How many jobs a worker requests, tested with a fake clock.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { QueueSlots } = require('../dist/worker/slots');

// Simulates a series of group leases, each followed by a slow commit. Returns the number of jobs in
// the last lease.
function lastLease(slots, runTime) {
	let now = 0;
	let jobs = 0;
	for (let lease = 0; lease < 20; lease++) {
		jobs = Math.min(slots.capacity, slots.groupBatchSize);
		for (let job = 0; job < jobs; job++) slots.recordRunTime((now += runTime), runTime);
		now += 50;
	}
	return jobs;
}

test('slow commits do not reduce the number of jobs per group lease', () => {
	assert.equal(lastLease(new QueueSlots('q', 100, 1000), 1), 20);
	assert.equal(lastLease(new QueueSlots('q', 1, 1000), 1), 20);
});

test('a group lease has only one job if jobs are slow or prefetching is disabled', () => {
	assert.equal(lastLease(new QueueSlots('q', 10, 1000), 30), 1);
	assert.equal(lastLease(new QueueSlots('q', 10, 0), 1), 1);
});

test('a busy worker stops prefetching after it releases its prefetched jobs', () => {
	const slots = new QueueSlots('q', 1, 1000);
	lastLease(slots, 1);
	slots.busy = 1;
	slots.takeAll();
	assert.equal(slots.capacity, 0);
});
