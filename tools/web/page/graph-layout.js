// Positions the nodes and edges of a directed graph from left to right, using dagre.

export const NODE_SIZE = { width: 192, height: 46 };
const MARGIN = 16;
const EDGE_REDUCTION_THRESHOLD = 60;

let dagre = null;
let cached = {};

// Loads dagre lazily, since most screens don't need it. If loading fails, layOut() returns null.
export async function loadLayout() {
	dagre ??= await import('./dagre.esm.js').catch(() => null);
}

// Removes each edge whose ends are also connected by a longer path. Such edges clutter a large
// graph, and can take dagre many seconds to route.
function transitiveReduction(nodes, edges) {
	const targets = new Map(nodes.map((node) => [node.key, new Set()]));
	for (const { from, to } of edges) targets.get(from).add(to);
	return edges.filter(({ from, to }) => {
		targets.get(from).delete(to);
		const reached = new Set([from]);
		for (const key of reached) for (const next of targets.get(key)) reached.add(next);
		if (!reached.has(to)) targets.get(from).add(to);
		return !reached.has(to);
	});
}

// Takes nodes as {key, height} and edges as {from, to}. Returns the bounds, a map from each key to
// its box (x and y are the center), and the edges to draw, each with the points it passes through.
// The result is reused for as long as the structure stays the same.
export function layOut(nodes, edges) {
	if (!dagre) return null;
	const structure = JSON.stringify([nodes.map(({ key, height }) => [key, height]), edges]);
	if (cached.structure === structure) return cached;
	const drawn =
		edges.length > EDGE_REDUCTION_THRESHOLD ? transitiveReduction(nodes, edges) : edges;
	const graph = new dagre.Graph();
	graph.setGraph({
		rankdir: 'LR',
		nodesep: 10,
		edgesep: 10,
		ranksep: 48,
		marginx: MARGIN,
		marginy: MARGIN,
	});
	for (const { key, height } of nodes) graph.setNode(key, { width: NODE_SIZE.width, height });
	for (const { from, to } of drawn) graph.setEdge(from, to, {});
	dagre.layout(graph);
	// dagre's height covers only the nodes, but edges can pass above or below them.
	const ys = drawn.flatMap(({ from, to }) => graph.edge(from, to).points.map((point) => point.y));
	const top = ys.reduce((least, y) => Math.min(least, y - MARGIN), 0);
	const bottom = ys.reduce((most, y) => Math.max(most, y + MARGIN), graph.graph().height);
	cached = {
		structure,
		width: graph.graph().width,
		top,
		height: bottom - top,
		boxes: new Map(nodes.map(({ key }) => [key, graph.node(key)])),
		// dagre's points alternate between node columns and the gaps between them. Keep only the
		// points in intermediate columns.
		edges: drawn.map((edge) => ({
			...edge,
			points: graph
				.edge(edge.from, edge.to)
				.points.filter((_, i) => i % 2 === 0)
				.slice(1, -1),
		})),
	};
	return cached;
}
