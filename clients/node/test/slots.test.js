// How many jobs a worker requests, tested with a fake clock.
'use strict';

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { QueueSlots } = require('../dist/slots');

// Returns the size of the last of many leases of one group, each of which ends with a slow commit.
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

test('slow commits do not shorten the leases of a group', () => {
	assert.equal(lastLease(new QueueSlots('q', 100, 1000), 1), 20);
	assert.equal(lastLease(new QueueSlots('q', 1, 1000), 1), 20);
});

test('slow jobs and the option prefetch do', () => {
	assert.equal(lastLease(new QueueSlots('q', 10, 1000), 30), 1);
	assert.equal(lastLease(new QueueSlots('q', 10, 0), 1), 1);
});

test('a worker without a free slot does not claim again what it has released', () => {
	const slots = new QueueSlots('q', 1, 1000);
	lastLease(slots, 1);
	slots.busy = 1;
	slots.takeAll();
	assert.equal(slots.capacity, 0);
});
