// A job's dependency graph. The server picks the jobs to draw, and returns counts for the rest.

import { escapeInvisible, h } from './dom.js';
import { formatNumber, pluralize, sum } from './format.js';
import { layOut, NODE_SIZE } from './graph-layout.js';
import { emptyState, joinWithDots, panel, stateIcon } from './components.js';

const COUNTED_STATES = ['dead', 'cancelled', 'expired', 'deleted', 'unfinished', 'completed'];
const LINE_HEIGHT = 18;
const centered = new WeakSet();

export const hasGraph = (jobs) => jobs.length > 1;

function jobNode(job, current) {
	const label = job.name ?? job.queue ?? 'Job';
	const description = escapeInvisible(
		joinWithDots(
			job.name,
			`job ${job.id}`,
			job.state,
			job.queue,
			!job.retained && 'not retained',
		),
	);
	const content = h(
		job.retained ? 'a' : 'div',
		{
			class: `node ${job.state}`,
			href: job.retained && `#job/${job.id}`,
			title: description,
			'aria-current': job.id === current && 'page',
		},
		h('b', { class: 'keep-end' }, h('bdi', null, label)),
		h(
			'span',
			{ class: 'state' },
			stateIcon(job.state),
			`${job.state} `,
			h('span', { class: 'keep-end' }, job.id),
		),
	);
	return { key: job.id, height: NODE_SIZE.height, content };
}

// Returns a summary node for the neighbors that aren't drawn individually.
function collapsedNode(key, counts, singular, plural) {
	const states = COUNTED_STATES.filter((state) => counts[state]);
	const total = sum(states, (state) => counts[state]);
	const formatCount = (n) =>
		counts.exact ? formatNumber(n) : `${formatNumber(Math.min(n, 1000))}+`;
	const content = h(
		'div',
		{ class: `node collapsed ${counts.dead ? 'dead' : 'neutral'}` },
		h('b', null, `${formatCount(total)} more ${total === 1 ? singular : plural}`),
		states.map((state) =>
			h(
				'span',
				{ class: 'state' },
				stateIcon(state === 'unfinished' ? 'waiting' : state),
				`${formatCount(counts[state])} ${state}`,
			),
		),
	);
	return { key, height: NODE_SIZE.height + LINE_HEIGHT * (states.length - 1), content };
}

function nodesAndEdges(jobs, current) {
	const [nodes, edges] = [[], []];
	const collapsed = new Map();
	for (const job of jobs) {
		const { id, more_dependencies: before, more_dependents: after } = job;
		nodes.push(jobNode(job, current));
		for (const from of job.dependencies.toSorted()) edges.push({ from, to: id });
		for (const from of job.members.toSorted()) edges.push({ from, to: id, member: true });
		if (before) {
			const member = job.members.length > 0 && job.dependencies.length === 0;
			const key = `set ${before.set}`;
			collapsed.set(key, collapsedNode(key, before, 'job', 'jobs'));
			edges.push({ from: key, to: id, member });
		}
		if (after) {
			// These dependents may already have a summary node as another job's dependencies. If
			// so, keep that node, because its counts include failed jobs.
			const key = `set ${after.set}`;
			if (!collapsed.has(key))
				collapsed.set(key, collapsedNode(key, after, 'dependent', 'dependents'));
			edges.push({ from: id, to: key });
		}
	}
	return { nodes: [...nodes, ...collapsed.values()], edges };
}

// Draws an edge. It curves only in the gaps between columns, so it never crosses a node. An edge
// that closes a cycle can point left.
function arrow({ from, to, points, member }, boxes) {
	const [start, end] = [boxes.get(from), boxes.get(to)];
	const direction = Math.sign(end.x - start.x);
	const half = (direction * NODE_SIZE.width) / 2;
	const tip = end.x - half;
	const route = [start, ...points, end];
	const curves = route.slice(1).map(({ x, y }, i) => {
		const middle = (route[i].x + x) / 2;
		const entry = x - half - 6 * direction;
		return `H${route[i].x + half}C${middle},${route[i].y} ${middle},${y} ${entry},${y}`;
	});
	return [
		h('path', {
			class: member ? 'edge dashed' : 'edge',
			d: `M${start.x + half},${start.y}${curves.join('')}`,
		}),
		h('path', { class: 'arrowhead', d: `M${tip},${end.y}l${-7 * direction},-4v8z` }),
	];
}

// Centers a new graph on a node. Refreshes reuse the element and keep its scroll position.
function centerOnce({ x, y }, top) {
	const view = document.querySelector('.graph');
	if (!view || centered.has(view)) return;
	centered.add(view);
	view.scrollTo(x - view.clientWidth / 2, y - top - view.clientHeight / 2);
}

// Renders the rows from the "graph" statement. The caller must await loadLayout() first.
export function graphPanel(job, jobs) {
	if (!hasGraph(jobs)) return null;
	const heading = 'Dependency graph';
	const { nodes, edges } = nodesAndEdges(jobs, job.id);
	const layout = layOut(nodes, edges);
	if (!layout)
		return panel(
			{ heading },
			emptyState('notice', 'The graph failed to load.', 'Reload the page.'),
		);
	// A phone has room for only one column, so start at a dead job that this one is waiting for.
	const { dependencies, members } = jobs.find((one) => one.id === job.id);
	const dead = jobs.find(
		(one) => one.state === 'dead' && [...dependencies, ...members].includes(one.id),
	);
	const focus = dead && matchMedia('(max-width: 640px)').matches ? dead : job;
	queueMicrotask(() => centerOnce(layout.boxes.get(focus.id), layout.top));
	return panel(
		{
			heading,
			about: joinWithDots(
				`${pluralize(jobs.length, 'job')} shown`,
				jobs[0].partial && 'partial: the graph is too large to show in full',
			),
		},
		h(
			'div',
			{ class: 'graph', role: 'group', 'aria-label': heading, tabindex: '0' },
			h(
				'svg',
				{
					width: layout.width,
					height: layout.height,
					viewBox: `0 ${layout.top} ${layout.width} ${layout.height}`,
					role: 'none',
				},
				h(
					'g',
					null,
					layout.edges.map((edge) => arrow(edge, layout.boxes)),
				),
				nodes.map(({ key, content }) => {
					const { x, y, width, height } = layout.boxes.get(key);
					const corner = { x: x - width / 2, y: y - height / 2 };
					return h(
						'foreignObject',
						{ 'data-key': key, ...corner, width, height },
						content,
					);
				}),
			),
		),
		h(
			'footer',
			null,
			'Arrows lead from a job to its dependents, or to its parent or batch if dashed. ',
			layout.edges.length < edges.length && 'Arrows implied by others are omitted. ',
			nodes.length > jobs.length + 1 && 'A job can be counted in several dashed boxes. ',
			'Only jobs that you can read are included.',
		),
	);
}
