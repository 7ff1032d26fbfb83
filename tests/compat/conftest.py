from tests.peer.conftest import net, node, shared_net

__all__ = ["net", "node", "shared_net"]
