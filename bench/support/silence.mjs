/** The Node.js client of silence.py: silence.mjs MODULE PLAN */

const { Encryption, network } = await import(process.argv[2])
const plan = JSON.parse(process.argv[3])

for (let i = 0; i < plan.clients; i++) {
  const clusterId = await Encryption.createClusterId(plan.cluster)
  const net = await network({ clusterId, peers: plan.peers, metered: true })
  for (const name of plan.rooms) {
    const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey(name) })
    room.on('event', console.log)
  }
}
