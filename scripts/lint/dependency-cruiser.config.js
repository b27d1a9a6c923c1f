// Enforces the layers of clients/node/src, which doc/internals/architecture.md describes. Paths are
// relative to clients/node.
'use strict';

// The folders that each layer may import from, besides its own.
const LAYERS = {
	db: [],
	job: ['db'],
	client: ['db', 'job'],
	worker: ['db', 'job', 'client'],
	dashboard: ['db', 'job', 'client'],
	testing: ['db', 'job', 'client', 'worker'],
};
const ENTRY_POINTS = '^src/(api|cli|index)\\.ts$';

const inFolders = (folders) => `^src/(${folders.join('|')})/`;
const KNOWN_FILES = [ENTRY_POINTS, inFolders(Object.keys(LAYERS))];

const rules = [
	...Object.entries(LAYERS).map(([layer, lower]) => ({
		name: `${layer}-layer`,
		comment: `${layer}/ may import only from ${[...lower, layer].join('/, ')}/.`,
		from: { path: inFolders([layer]) },
		to: { path: '^src/', pathNot: inFolders([...lower, layer]) },
	})),
	{
		name: 'no-cycles',
		comment: 'Move the shared code down, or declare an interface for the part that you need.',
		from: {},
		to: { circular: true },
	},
	{
		name: 'unknown-layer',
		comment: `Move the file into one of these folders: ${Object.keys(LAYERS).join(', ')}.`,
		from: { path: '^src/', pathNot: KNOWN_FILES },
		to: {},
	},
	{
		// The previous rule checks imports, so it misses a file that has none.
		name: 'unknown-layer-import',
		comment: 'The imported file is not in any layer.',
		from: { path: ENTRY_POINTS },
		to: { path: '^src/', pathNot: KNOWN_FILES },
	},
	{
		name: 'no-orphans',
		comment: 'Nothing imports this file.',
		from: { orphan: true },
		to: {},
	},
];

module.exports = {
	forbidden: rules.map((rule) => ({ severity: 'error', ...rule })),
	options: {
		tsPreCompilationDeps: true, // include type-only imports
		doNotFollow: { path: 'node_modules' },
	},
};
