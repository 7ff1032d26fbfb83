/**
 * An async context for pages, made of the scheduling state of `scheduler.postTask()`.
 *
 * That state follows `await`, and `scheduler.yield()` takes its priority from it. So a context is
 * a TaskController, and code is in that context if its yield becomes slow when we lower the
 * controller's priority. Nothing is ever aborted, and the priority is otherwise the default.
 *
 * Only a task can open a context, but callbacks start in microtasks. So contexts are opened in
 * advance, and each waits for a promise. Resolving it queues a microtask, like queueMicrotask().
 * Work that a callback has not awaited can outlive it. So a context never moves to another
 * listener, and is not used again once a job has taken it.
 */

import { useTaskContexts } from '../base/context.js'

const UNUSED = 256 // as many as there are running calls of one callback
const BATCH = 16

/** @typedef {import('../base/context.js').TaskContext} Context */
/** @typedef {(work: () => void) => void} Wake  runs the work in a waiting context */

const { scheduler, TaskController } = /** @type {any} */ (globalThis)

export class TaskContexts {
  /** @type {Wake[]} */
  #unused = []
  /** @type {WeakMap<object, Wake[]>} */
  #reusable = new WeakMap() // by listener; opening a context costs a task
  /** @type {Promise<unknown>} */
  #turn = Promise.resolve()
  /** @type {Context | undefined} set while the work of queue() runs */
  current

  /** Adds an unused context in a later task. */
  open() {
    const context = { controller: new TaskController(), jobs: [] }
    const { signal } = context.controller
    return scheduler.postTask(() => this.#wait(context, this.#unused), { signal })
  }

  /**
   * Like queueMicrotask(), in a context of its own if one is left.
   * @param {object} listener
   * @param {() => void} work
   */
  queue(listener, work) {
    if (!this.#reusable.has(listener)) this.#reusable.set(listener, [])
    const reusable = this.#reusable.get(listener)
    if (!reusable.length && !this.#unused.length) return queueMicrotask(work)
    if (!reusable.length) this.open()
    const wake = reusable.pop() ?? this.#unused.pop()
    wake(() => {
      work()
      if (!this.current.jobs.length) this.#wait(this.current, reusable)
    })
  }

  /**
   * @param {Context} context  in which this is called
   * @param {Wake[]} pool
   */
  #wait(context, pool) {
    new Promise(resolve => pool.push(resolve)).then(work => {
      this.current = context
      try {
        work()
      } finally {
        this.current = undefined
      }
    })
  }

  /**
   * The context of the caller, if it is among the candidates. It takes a few tasks.
   * @param {Context[]} candidates
   * @returns {Promise<Context | undefined>}
   */
  identify(candidates) {
    const found = this.#turn.then(() => search(candidates)) // two searches would disturb each other
    this.#turn = found
    return found
  }
}

/** @param {Context[]} candidates */
async function search(candidates) {
  if (await isSlowedBy([])) return undefined // the caller has a low priority of its own
  while (candidates.length > 1) {
    const half = candidates.slice(0, candidates.length / 2)
    candidates = (await isSlowedBy(half)) ? half : candidates.slice(half.length)
  }
  return (await isSlowedBy(candidates)) ? candidates[0] : undefined
}

/**
 * Whether a normal task overtakes our yield while these contexts have the lowest priority.
 * @param {Context[]} contexts
 */
async function isSlowedBy(contexts) {
  let hasContinued = false
  const note = () => {
    hasContinued = true
  }
  for (const { controller } of contexts) controller.setPriority('background')
  scheduler.yield().then(note, note)
  await scheduler.postTask(() => {}, { priority: 'user-visible' })
  for (const { controller } of contexts) controller.setPriority('user-visible')
  return !hasContinued
}

/**
 * A polyfill, or an older browser, loses the context at an `await`.
 * @param {TaskContexts} contexts
 */
async function isFollowed(contexts) {
  await contexts.open()
  return new Promise(resolve =>
    contexts.queue(contexts, async () => {
      const own = contexts.current
      await scheduler.postTask(() => {})
      resolve((await contexts.identify([own])) === own)
    })
  )
}

async function start() {
  if (!scheduler?.yield || !TaskController) return
  const contexts = new TaskContexts()
  if (!(await isFollowed(contexts))) return
  useTaskContexts(contexts)
  // All at once would delay the page's first data, so further batches wait until it is idle.
  for (let count = 1; count < UNUSED; count++) {
    contexts.open()
    if (count % BATCH === 0) await scheduler.postTask(() => {}, { priority: 'background' })
  }
}

/** @type {Promise<void> | undefined} */
let starting

/** Gives callbacks a context from a few tasks on, if the browser can do that. */
export function followCallbacks() {
  starting ??= start().catch(() => {}) // a page may have its own global `scheduler`
}
