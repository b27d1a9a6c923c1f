// Applies to all JavaScript and TypeScript. Paths are relative to the repository root.
'use strict';

const js = require('@eslint/js');
const { defineConfig } = require('eslint/config');
const globals = require('globals');
const typescript = require('typescript-eslint');

module.exports = defineConfig([
	js.configs.recommended,
	{
		linterOptions: { reportUnusedDisableDirectives: 'error' },
		rules: {
			eqeqeq: ['error', 'always', { null: 'ignore' }],
			'no-var': 'error',
			'prefer-const': 'error',
		},
	},
	{
		files: ['**/*.{js,cjs}'],
		ignores: ['tools/web/page/**'],
		languageOptions: { sourceType: 'commonjs', globals: globals.node },
	},
	{
		files: ['tools/web/page/*.js'],
		languageOptions: { globals: globals.browser },
	},
	{
		// Prettier doesn't wrap comments or strings.
		files: ['clients/node/src/**/*.ts', 'tools/web/page/*.js'],
		rules: { 'max-len': ['error', { code: 100, tabWidth: 4 }] },
	},
	{
		files: ['**/*.{ts,mts}'],
		extends: [typescript.configs.recommended],
	},
	{
		files: ['clients/node/**/*.js', 'clients/node/src/**/*.ts'],
		rules: {
			strict: ['error', 'global'],
			'no-shadow': 'error',
			'no-use-before-define': ['error', { functions: false }],
			'no-promise-executor-return': 'error',
		},
	},
	{
		files: ['clients/node/src/**/*.ts'],
		extends: [typescript.configs.recommendedTypeChecked],
		languageOptions: { sourceType: 'module', parserOptions: { projectService: true } },
		rules: {
			'no-use-before-define': 'off', // the compiler checks this, and knows about types
			// Allow async functions without await, which we use to turn exceptions into rejections.
			'@typescript-eslint/require-await': 'off',
			// Handlers can throw any value, and we pass it on unchanged.
			'@typescript-eslint/only-throw-error': 'off',
			'@typescript-eslint/prefer-promise-reject-errors': 'off',
			'@typescript-eslint/restrict-template-expressions': [
				'error',
				{ allow: [{ from: 'file', name: 'JobRun' }] },
			],
		},
	},
]);
