// Writes the examples of the README as one TypeScript program, for the compiler. Each example sees
// what the ones before it have defined.
'use strict';

const fs = require('fs');
const path = require('path');

const readme = fs.readFileSync(path.join(__dirname, '..', 'README.md'), 'utf8');
const imports = new Set();
const examples = [...readme.matchAll(/^```js\n(.*?)^```$/gms)].map(([, code]) =>
	code.replace(/^const ({ .*? }) = require\('(.*?)'\);\n/gm, (_, names, module) => {
		for (const name of names.slice(2, -2).split(', ')) {
			imports.add(`import { ${name} } from '${module === 'jobq' ? '..' : module}';\n`);
		}
		return '';
	}),
);
process.stdout.write(`${[...imports].join('')}
import { strict as assert } from 'assert';
import { PoolClient } from 'pg';
import { PrismaClient } from '@prisma/client';
import { Definition } from '..';
declare const prisma: PrismaClient;
declare const client: PoolClient;
declare const jobId: string;
declare const response: { write(text: string): void };
declare const report: Definition<{ month: number } | { kind: string }>;
declare function deliver(mail: { to: string }): Promise<void>;
declare function askModel(prompt: string): Promise<Response>;
declare function register(db: PoolClient, name: string): Promise<void>;
export async function examples() {
${examples.join('{\n')}
${'}'.repeat(examples.length)}
`);
