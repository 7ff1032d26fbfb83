from tests.support.clients.fixtures import net, node, shared_net
from tests.support.lab.fixtures import laboratory

__all__ = ["laboratory", "net", "node", "shared_net"]
