'use strict';

const js = require('@eslint/js');
const { defineConfig } = require('eslint/config');
const typescript = require('typescript-eslint');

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

module.exports = defineConfig([
	{ ignores: ['dist', 'integration/*.ts', 'test/*.ts'] },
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
	{
		files: ['src/*.ts'],
		extends: [typescript.configs.recommendedTypeChecked],
		languageOptions: { sourceType: 'module', parserOptions: { projectService: true } },
		rules: {
			'no-use-before-define': 'off', // the compiler checks this, and knows about types
			curly: 'off', // Prettier decides where lines break
			// An async function without await turns an exception into a rejection.
			'@typescript-eslint/require-await': 'off',
			// Handlers can throw any value, and we pass it on unchanged.
			'@typescript-eslint/only-throw-error': 'off',
			'@typescript-eslint/prefer-promise-reject-errors': 'off',
			'@typescript-eslint/restrict-template-expressions': [
				'error',
				{ allow: [{ from: 'file', name: 'Run' }] },
			],
		},
	},
]);
