/** dist/yjs.js: the provider together with Yjs, for pages without a bundler. */

export * from 'yjs'
export * from './src/yjs.js'
