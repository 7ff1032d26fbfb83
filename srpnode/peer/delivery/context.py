"""The basic services that the parts of one peer share. None of them refers to such a part."""

from dataclasses import dataclass, field

from srpnode.peer.delivery.failures import Failures
from srpnode.peer.delivery.sessions.handshake import Identity
from srpnode.peer.delivery.state.state import State
from srpnode.peer.listening.callback import Runner
from srpnode.peer.listening.listeners import Listeners
from srpnode.peer.tasks import Tasks
from srpnode.peer.transport.core import Core
from srpnode.peer.waiting import Waiters


@dataclass(frozen=True)
class Context:
    me: Identity
    core: Core
    state: State | None
    runner: Runner
    listeners: Listeners  # of the network; closed when the peer has stopped
    failures: Failures = field(default_factory=Failures)
    tasks: Tasks = field(default_factory=Tasks)
    waiters: Waiters = field(default_factory=Waiters)
