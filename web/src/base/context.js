/**
 * Tells which job the running code belongs to, so that close() knows when a listener calls it.
 *
 * Node.js, Deno and Bun have AsyncLocalStorage, which follows `await`, promises and timers. A page
 * has nothing like it: there, only the synchronous part of a callback is known.
 */

/** @typedef {import('./jobs.js').Job | undefined} Job */

/**
 * @typedef {object} Storage  an AsyncLocalStorage
 * @property {() => Job} getStore
 * @property {<T>(job: any, work: () => T) => T} run
 * @property {(job: Job) => void} enterWith
 */

/** @type {Storage | null} */
let storage = null
/** @type {Job} */
let called

/** @param {Storage | null} asyncStorage */
export function useAsyncContext(asyncStorage) {
  storage = asyncStorage
}

export const hasAsyncContext = () => storage !== null

export const currentJob = () => (storage ? storage.getStore() : called)

/**
 * @template T
 * @param {Job} job
 * @param {() => T} work
 */
export function runAs(job, work) {
  if (storage) return storage.run(job, work)
  const outer = called
  called = job
  try {
    return work()
  } finally {
    called = outer
  }
}

/**
 * Must precede the `await` after which continueAs() is called. Node.js before 24 follows promises
 * only from the first use on, and would otherwise give the job to unrelated code too.
 */
export function prepareContext() {
  storage?.run(null, () => {})
}

/**
 * The rest of the calling async function belongs to the job.
 * @param {Job} job
 */
export function continueAs(job) {
  storage?.enterWith(job)
}
