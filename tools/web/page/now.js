// The first screen: what needs attention, each with the button that fixes it, and the queues.

import { emptyIn, flow, perMinute } from './flow.js';
import { h, number, sentence, span, table, when } from './dom.js';
import { fixButtons } from './fixes.js';
import { plot } from './plot.js';
import { address, pauseButton } from './queue.js';

const OF_A_KIND = 5;
let all = false; // whether all problems are shown

// The problems that are shown at first: the worst, but few of one kind, which often have the same cause.
// On a phone, they take more lines, and the queues come below.
function worst(problems) {
	const kinds = {};
	const few = matchMedia('(max-width: 700px)').matches ? 5 : 15;
	return problems.filter(({ kind }) => {
		kinds[kind] = (kinds[kind] ?? 0) + 1;
		return kinds[kind] <= OF_A_KIND;
	}).slice(0, few);
}

export default {
	title: 'Now',
	load: async () => ({ flows: new Map((await flow()).map(f => [f.queue, f])) }),
	draw: ({ at, problems, watches, queues, flows }) => [
		problems.length === 0 && watches && h('p', null, 'Nothing needs attention in the queues that you may read.'),
		problems.length > 0 && [h('h1', null, 'Needs attention'), table('Needs attention', [
			{ head: 'queue', class: 'name', cell: p => p.queue && h('a', { href: address(p.queue) }, p.queue) },
			{ head: 'what', class: 'text wide', cell: p => sentence(p.message) },
			{ head: 'since', cell: p => when(p.since, at) },
			{ head: 'actions', class: 'do below', cell: fixButtons },
		], all ? problems : worst(problems), p => JSON.stringify([p.kind, p.queue, p.key])),
		problems.length > worst(problems).length && h('p', null, h('button', { type: 'button', act: () => { all = !all; } },
			all ? `Show the worst ${worst(problems).length}` : `Show all ${problems.length}`))],
		h('h1', null, 'Queues'),
		queues.length === 0
			? h('p', null, 'There is no queue here that you may see.')
			: table('Queues', [
				{ head: 'queue', class: 'name', cell: q => h('a', { href: address(q.queue) }, q.queue, q.paused && h('em', null, ' paused')) },
				{ head: 'waiting', class: 'n', cell: q => number(q.ready) },
				{ head: 'oldest', class: 'n', cell: q => span(q.oldest) },
				{ head: 'running', class: 'n', cell: q => number(q.active) },
				{ head: 'dead', class: 'n', cell: q => number(q.dead) },
				{ head: 'in/min', class: 'n', cell: q => perMinute(flows.get(q.queue), 'enqueued') },
				{ head: 'done/min', class: 'n', cell: q => perMinute(flows.get(q.queue), 'completed') },
				{ head: 'last hour', class: 'headed', cell: q => plot('Waiting', flows.get(q.queue)?.ready ?? []) },
				{ head: 'empty in', class: 'n', cell: q => emptyIn(flows.get(q.queue), q.ready) },
				{ head: 'actions', class: 'do', cell: q => pauseButton(q) },
			], queues, q => q.queue),
	],
};
