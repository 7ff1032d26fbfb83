/**
 * Runs the code that a test sends, in Node.js or a page: tests/support/clients/evaluator.py.
 * The code sees the exports of srpnode.js, and keeps its own values in `my`.
 */

const isPage = 'document' in globalThis
const srpnode = await import(isPage ? '../dist/srpnode.js' : '../src/node.js')
const AsyncFunction = (async () => {}).constructor
const errors = []

async function until(isMet) {
  while (!isMet()) await new Promise(resolve => setTimeout(resolve, 20))
}

const failure = promise =>
  promise.then(
    () => null,
    ({ name, code, message }) => ({ name, code, message })
  )

const scope = { ...srpnode, my: {}, until, failure }

const operations = {
  errors: () => errors,
  run({ code, values }) {
    const all = { ...scope, ...values }
    return new AsyncFunction(...Object.keys(all), code)(...Object.values(all))
  }
}

async function handle({ id, op, ...request }) {
  try {
    return { id, result: (await operations[op](request)) ?? null }
  } catch (error) {
    return { id, error: `${error}\n${error.stack}` }
  }
}

if (isPage) {
  const { say, serve } = await import('./driven.js')
  addEventListener('unhandledrejection', ({ reason }) => errors.push(String(reason?.stack)))
  addEventListener('error', ({ message }) => errors.push(message))
  serve(request => handle(request).then(say))
} else {
  const { createInterface } = await import('node:readline')
  for await (const line of createInterface({ input: process.stdin })) {
    handle(JSON.parse(line)).then(response => console.log(JSON.stringify(response)))
  }
  process.exit(0)
}
