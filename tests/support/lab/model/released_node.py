"""Steps the two identities of a released node for released.py. It imports only that release."""

import json
import sys
from ipaddress import IPv4Address

from srpnode.core.node import Node
from srpnode.net.stepper import Stepper


def main() -> None:
    entries, mono_us, wall_ms = json.loads(input())
    identities = [(at["address"], at["port"], bytes.fromhex(at["peerId"])) for at in entries]
    nodes = [
        Node(
            peer_id=peer_id,
            seed=peer_id,
            address=int(IPv4Address(address)),
            port=port,
            probe_port=port + 2,
            mono_us=mono_us,
            wall_ms=wall_ms,
            indexed_peers=identities,
        )
        for address, port, peer_id in identities
    ]
    steppers = [Stepper(node) for node in nodes]
    print("null", flush=True)
    for line in sys.stdin:
        identity, mono_us, wall_ms, datagram = json.loads(line)
        stepper = steppers[identity]
        stepper.set_time(mono_us, wall_ms)
        if datagram:
            stepper.receive(bytes.fromhex(datagram[0]), *datagram[1:])
        stepper.tick()
        output = [(*target, data.hex()) for *target, data in stepper.take_output()]
        print(json.dumps([stepper.due_us(), output]), flush=True)


if __name__ == "__main__":
    main()
