/**
 * Tells which functions are waiting for the running code. JavaScript has no current task, but the
 * stack traces of V8 (Node.js, Chromium) follow `await`, and cost nothing until one is taken.
 */

/**
 * @typedef {object} Frame
 * @property {string} name
 * @property {string} site  where its function is defined
 * @property {string} call  where in that function it calls or waits
 */

/**
 * The callers of a running function, innermost first; null if the engine does not list them.
 * @param {Function} callee
 * @returns {Frame[] | null}
 */
export function listCallers(callee, limit = Infinity) {
  const engine = /** @type {any} */ (Error)
  const { prepareStackTrace, stackTraceLimit } = engine
  const holder = { stack: undefined }
  try {
    engine.prepareStackTrace = (_, sites) => sites
    engine.stackTraceLimit = limit
    engine.captureStackTrace(holder, callee)
    return holder.stack.map(each => ({
      name: each.getFunctionName(),
      call: [each.getFileName(), each.getLineNumber(), each.getColumnNumber()].join(),
      site: [
        each.getFileName(),
        each.getEnclosingLineNumber(),
        each.getEnclosingColumnNumber()
      ].join()
    }))
  } catch {
    return null
  } finally {
    Reflect.set(engine, 'prepareStackTrace', prepareStackTrace)
    Reflect.set(engine, 'stackTraceLimit', stackTraceLimit)
  }
}
