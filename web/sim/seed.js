/** Makes a simulation repeatable. SRPNODE_SEED chooses another run, and a failure prints it. */

const SEED = Number(process.env.SRPNODE_SEED || 1)
const RUNS_PER_SEED = 1000

process.on('exit', code => {
  if (code || process.exitCode) console.error(`To repeat this run, set SRPNODE_SEED=${SEED}`)
})

/** The seed of a numbered run. */
export const seedOf = run => (run + RUNS_PER_SEED * (SEED - 1)) % 2 ** 31

/** Keys, peer IDs, jitter and the choice of peers in srpnode.js follow this generator from now on. */
export function useRandom(random) {
  Math.random = random
  crypto.getRandomValues = array => {
    for (let i = 0; i < array.length; i++) array[i] = random() * 256 ** array.BYTES_PER_ELEMENT
    return array
  }
}
