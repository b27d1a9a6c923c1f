export * from './api';

/**
 * Lets `import jobq from 'jobq'` work in TypeScript and bundlers, as it does in Node.js itself.
 *
 * @hidden
 */
export * as default from './api';
