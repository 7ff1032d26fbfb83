from tests.lab.conftest import laboratory
from tests.peer.conftest import net, node, shared_net

__all__ = ["laboratory", "net", "node", "shared_net"]
