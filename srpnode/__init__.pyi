from srpnode.peer.crypto import Encryption as Encryption
from srpnode.peer.crypto import KeyPair as KeyPair
from srpnode.peer.errors import ClosedError as ClosedError
from srpnode.peer.errors import DeliveryError as DeliveryError
from srpnode.peer.errors import KeyLengthError as KeyLengthError
from srpnode.peer.errors import NetworkError as NetworkError
from srpnode.peer.errors import NoPeersError as NoPeersError
from srpnode.peer.errors import NotReadyError as NotReadyError
from srpnode.peer.errors import OutboxFullError as OutboxFullError
from srpnode.peer.errors import PathMtuError as PathMtuError
from srpnode.peer.errors import SilentError as SilentError
from srpnode.peer.errors import StalledError as StalledError
from srpnode.peer.errors import StateError as StateError
from srpnode.peer.errors import StreamRefusedError as StreamRefusedError
from srpnode.peer.errors import StreamsUnsupportedError as StreamsUnsupportedError
from srpnode.peer.errors import TooLargeError as TooLargeError
from srpnode.peer.errors import Undelivered as Undelivered
from srpnode.peer.errors import UnreachableError as UnreachableError
from srpnode.peer.events import Message as Message
from srpnode.peer.network import Info as Info
from srpnode.peer.network import Network as Network
from srpnode.peer.network import network as network
from srpnode.peer.server import Server as Server
from srpnode.peer.subcluster import Peer as Peer
from srpnode.peer.subcluster import Subcluster as Subcluster
from srpnode.peer.transport.find import find_peers as find_peers

__version__: str
