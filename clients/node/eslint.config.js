'use strict';

const js = require('@eslint/js');

const globals = [
	'process',
	'console',
	'performance',
	'setTimeout',
	'clearTimeout',
	'setInterval',
	'clearInterval',
	'setImmediate',
	'Buffer',
	'AbortController',
	'fetch',
	'URL',
	'__dirname',
	'require',
	'module',
];

module.exports = [
	js.configs.recommended,
	{
		languageOptions: {
			ecmaVersion: 2022,
			sourceType: 'commonjs',
			globals: Object.fromEntries(globals.map((name) => [name, 'readonly'])),
		},
		linterOptions: { reportUnusedDisableDirectives: 'error' },
		rules: {
			strict: ['error', 'global'],
			curly: ['error', 'multi-line'],
			eqeqeq: ['error', 'always', { null: 'ignore' }],
			'no-var': 'error',
			'prefer-const': 'error',
			'no-shadow': 'error',
			'no-use-before-define': ['error', { functions: false }],
			'no-promise-executor-return': 'error',
			'no-unused-vars': 'error',
			'max-len': ['error', { code: 100, tabWidth: 4 }],
		},
	},
];
