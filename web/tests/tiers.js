/**
 * How much the tests do. `make test` leaves a test whose name ends in "[full]" to `make test-all`,
 * and `make test-long` sets SRPNODE_LONG.
 */

export const IS_LONG = 'SRPNODE_LONG' in process.env

/**
 * The numbered runs of a simulation, each with the end of its test's name. The arguments say how
 * many runs each tier makes, and SEEDS=500 overrides them.
 */
export function runs({ test, full = test, long }) {
  const count = Number(process.env.SEEDS ?? (IS_LONG ? long : full))
  const seeds = Array.from({ length: count }, (_, i) => i + 1)
  return seeds.map(seed => ({ seed, label: `seed ${seed}${seed > test ? ' [full]' : ''}` }))
}
