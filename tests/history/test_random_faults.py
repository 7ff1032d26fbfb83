"""Python, Node.js and a page write and read on the lossy link while faults strike by a seed.

They use two rooms, on SQLite and on three NATS servers. These faults may coincide:

    clients        a restart, kill -9 or a reload of the page, a pause, a clock two days off
    network        1 % loss throughout, an outage, lost responses
    HTTP service   a restart, kill -9, a configuration without the application
    engine         a full disk, a locked database, a paused NATS server, kill -9 of one or all

The clients' listeners fail, start again and wait for batches: see writer.py.
Bare followers read beside them: one is pushed to, one waits for each page, and one stalls.
Two more tests do the same to clients of join(): see joiner.py and caller.py.
SRPNODE_SEED chooses the faults' order and victims. SRPNODE_LONG=1 repeats and lengthens them, and
SRPNODE_ROUNDS sets by how much.
"""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager, nullcontext
from functools import partial

import pytest

from srpnode import Encryption, network, sync
from srpnode.config.load import load
from srpnode.core.logwire import position
from srpnode.history.engines import database_path
from tests.history import writers
from tests.history.followers import Followers
from tests.history.linearizability import History
from tests.support.base.replay import dice
from tests.support.base.waiting import DEADLINE_S, IS_LONG, eventually
from tests.support.clients.release import TODAY
from tests.support.lab.link import OUTAGE
from tests.support.servers.cluster import Cluster
from tests.support.servers.site import Site

pytestmark = [pytest.mark.full]
if IS_LONG:
    # The writers keep their pace whatever the readers do, which takes most of a core. A page that
    # is denied its share for minutes falls further and further behind.
    pytestmark.append(pytest.mark.alone)

ROUNDS = int(os.environ.get("SRPNODE_ROUNDS", 3 if IS_LONG else 1))
DISK_BYTES = 1_000_000_000
STALL_S = 4
PARTITION_S = 20  # an election takes up to 9 s, and the deposed leader responds for as long
FIRST_GROUP = 61_000  # of the NATS servers
SKEWS_S = -2 * 86_400, -3600, 3600, 2 * 86_400
# Each kind of client reads one room in strict log order, and the other room as events arrive.
CLIENTS = {
    "python": (writers.Python, {"one": True, "two": False}),
    "nodejs": (writers.Nodejs, {"one": False, "two": True}),
    "page": (writers.Page, {"one": True, "two": False}),
}
ROOMS = "one", "two"


@contextmanager
def between(begin, end):
    begin()
    try:
        yield
    finally:
        end()


def shell(*argv):
    return lambda: subprocess.run(argv, check=True)


def own_disk(folder):
    folder.mkdir(parents=True, exist_ok=True)
    mount = shell("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "none", folder)
    return between(mount, shell("umount", "--lazy", folder))


@contextmanager
def full(disk):
    """Shrinks the disk first, so that little memory fills it."""
    shell("mount", "-o", f"remount,size={shutil.disk_usage(disk).used + 4_000_000}", disk)()
    with contextlib.suppress(OSError):
        (disk / "filler").write_bytes(bytes(8_000_000))
    try:
        yield
    finally:
        (disk / "filler").unlink()
        shell("mount", "-o", f"remount,size={DISK_BYTES}", disk)()


@contextmanager
def locked(path):
    with closing(sqlite3.connect(path, timeout=DEADLINE_S)) as database:
        database.execute("BEGIN IMMEDIATE")
        yield


class Servers(ExitStack):
    """One site on SQLite, or two on NATS. Their TCP with clients takes the lossy link too."""

    def start(self, engine):
        self.nats = Cluster() if engine == "jetstream" else None
        self.first_nats = 0  # the server of the first site; the second has the next one
        self.gossip = dice.choice(["true", "false"])
        self.sites = [Site() for _ in range(2 if self.nats else 1)]
        self.configure("chat")
        if self.nats:
            self.nats.groups = {index: FIRST_GROUP + index for index in range(3)}
            self.disks = [self.nats.directory / str(index) for index in range(3)]
        else:
            self.database = database_path(load(str(self.sites[0].node.file)).config)
            self.database.parent.parent.mkdir(0o700)
            self.disks = [self.database.parent]
        for each in [self.nats, *self.sites] if self.nats else self.sites:
            self.push(each)
        for disk in self.disks:
            self.enter_context(own_disk(disk))
        for each in [self.nats, *self.sites] if self.nats else self.sites:
            each.__enter__()

        mtu = "ip", "link", "set", "lo", "mtu"
        self.enter_context(between(shell(*mtu, "1500"), shell(*mtu, "65536")))
        for site, end in itertools.product(self.sites, ("sport", "dport")):
            rule = f"tcp {end} {site.port} meta mark 0 fwd to emulator"
            shell("nft", f"add rule netdev link divert {rule}")()

    def configure(self, name):
        application = f'name = "{name}"', 'history = "7d"', f"gossip = {self.gossip}"
        for index, site in enumerate(self.sites, self.first_nats):
            urls = self.nats and ",".join((2 * self.nats.urls)[index : index + 3])
            engine = ["[history]", f'engine = "{urls}"'] if urls else []
            site.configure(*engine, *(["[[application]]", *application] if name else []))

    def reload(self, name):
        self.configure(name)
        for site in self.sites:
            site.node.ask("reload")
            site.service.wait_for("applied: application")

    def history(self, *words):
        shell(*TODAY.srpnode, "history", *words, "-c", self.sites[0].node.file)()

    @contextmanager
    def stopped(self):
        for site in self.sites:
            site.service.end()
        yield
        for site in self.sites:
            site.service.start()

    @contextmanager
    def stalled(self):
        """Reads pass on SQLite. On NATS, the leaders keep their office but lack a majority."""
        with ExitStack() as stack:
            if self.nats:
                asyncio.run(self.nats.lead(0))
                for index in 1, 2:
                    self.nats.pause(index)
                    stack.callback(self.nats.resume, index)
            else:
                stack.enter_context(locked(self.database))
            yield

    def wipe(self):
        for index in range(3 if self.nats else 0):
            self.nats.kill(index)
        shell("find", *self.disks, "-mindepth", "1", "-delete")()
        if self.nats:
            self.nats.form()

    def faults(self):
        site = dice.choice(self.sites)
        service = site.service
        # Requests arrive and responses are lost, so clients cannot know what was committed.
        chain = f"chain cut {{ type filter hook input priority 0; tcp sport {site.port} drop; }}"
        cut = shell("nft", f"table ip cut {{ {chain}; }}")
        return {
            "service killed": between(partial(service.end, signal.SIGKILL), service.start),
            "service restarted": between(service.end, service.start),
            "responses lost": between(cut, shell("nft", "delete table ip cut")),
            "application missing": between(partial(self.reload, ""), partial(self.reload, "chat")),
            **(self.faults_of_nats() if self.nats else self.faults_of_sqlite()),
        }

    def faults_of_sqlite(self):
        return {"database locked": locked(self.database), "disk full": full(self.disks[0])}

    def faults_of_nats(self):
        nats, index = self.nats, dice.randrange(3)

        @contextmanager
        def killed(*victims):
            for victim in victims:
                nats.kill(victim)
            yield
            for victim in victims:
                nats.start(victim)

        @contextmanager
        def full_until_restart():
            with full(self.disks[index]):
                yield
            with killed(index):
                pass

        return {
            "NATS server killed": killed(index),
            "all NATS servers killed": killed(0, 1, 2),
            "NATS server paused": between(partial(nats.pause, index), partial(nats.resume, index)),
            "disk full": full_until_restart(),
        }


def faults_of_clients(clients, link):
    """After an orderly restart, a client has a wrong clock until it is killed."""
    paused = dice.choice([each for each in clients if isinstance(each, writers.Process)])
    stop, resume = (partial(paused.send_signal, each) for each in (signal.SIGSTOP, signal.SIGCONT))
    faults = {"outage": link.changed(OUTAGE), f"{paused.name} paused": between(stop, resume)}
    for client in clients:
        skew_s = dice.choice(SKEWS_S)
        faults[f"{client.name} killed"] = between(partial(client.end, False), client.start)
        faults[f"{client.name} restarted, {skew_s} s off"] = between(
            partial(client.end, True), partial(client.start, skew_s)
        )
    return faults


def wait_for_commits(clients):
    before = {client: len(client.said("confirmed")) for client in clients}
    start_s = time.monotonic()
    for client in clients:
        eventually(
            lambda each=client: len(each.said("confirmed")) > before[each] or each.said("problem"),
            f"{client.name} commits again",
        )
        assert client.said("problem") == [], client.name
        print(f"  {client.name} has committed after {time.monotonic() - start_s:.0f} s")


def strike(servers, clients, link):
    """Each fault of a client happens during a fault of the servers, if one is left."""
    near, far = (
        dice.sample(list(faults.items()), len(faults))
        for faults in (faults_of_clients(clients, link), servers.faults())
    )
    for (name, fault), (far_name, far_fault) in itertools.zip_longest(
        near, far, fillvalue=("nothing", nullcontext())
    ):
        wait_for_commits(clients)
        print(f"{time.strftime('%X')} {far_name}; {name}")
        with far_fault:
            time.sleep(dice.uniform(0.2, 1))
            with fault:
                time.sleep(dice.uniform(0.3, min(ROUNDS, 5) ** 2))


async def read_logs(site):
    """The texts and cursors of each room in log order, as a newcomer gets them."""
    logs = {}
    async with await network(
        cluster_id=Encryption.create_cluster_id("chat"), peers=site.url
    ) as net:
        for name in ROOMS:
            room = await net.subcluster(Encryption.create_shared_key(name), latest=0)
            messages = await room.older(1_000_000, DEADLINE_S)
            assert all(message.author for message in messages)
            logs[name] = [(message.decode().strip(), message.cursor) for message in messages]
    return logs


def check_writer(client, room, texts):
    """A text is "CLIENT RUN BATCH NUMBER SIZE". Small events may pass a large one."""
    confirmed = {text for _, batch in client.said("confirmed", room) for text in batch}
    assert confirmed - set(texts) == set(), "flushed, but not in the log"
    own = [[*map(int, text.split()[1:])] for text in texts if text.startswith(client.name)]
    in_order = own if client.strict[room] else [each for each in own if each[-1] < 70_000]
    assert in_order == sorted(in_order), f"the events of {client.name} changed their order"


def check_all_handled(client, room, texts):
    """Only a strict reader gets its own events."""
    wanted = {text for text in texts if client.strict[room] or not text.startswith(client.name)}

    def missing():
        return wanted - {text for _, text, _ in client.said("handled", room)}

    with contextlib.suppress(AssertionError):
        eventually(lambda: not missing(), "every event is handled")
    assert missing() == set(), f"{client.name} skipped these in room {room}"


def settled_events(run, room):
    """The handled events that must not come again.

    A killed client may not have saved the last ones. Before it confirms two further batches, it has
    saved their events, and so all that it had finished earlier.
    """
    reports = run.reports
    if run.was_killed:
        marks = [i for i, (kind, _) in enumerate(reports) if kind == "confirmed"]
        reports = reports[: marks[-3]] if len(marks) >= 3 else []
    handled = {facts[1] for kind, facts in reports if kind == "handled" and facts[0] == room}
    return handled - {text for _, text, _ in run.said("unfinished", room)}


def check_only_unfinished_repeated(client, room):
    settled = set()
    for run in client.runs:
        started = [text for _, text, _ in run.said("started", room)]
        assert len(started) == len(set(started)), f"{run.name} got an event twice in room {room}"
        assert settled & set(started) == set(), f"{run.name} repeated these in room {room}"
        settled |= settled_events(run, room)


def check_strict_order(client, room, log):
    """Each run handles a stretch of the log, one event at a time."""
    for run in client.runs:
        steps = [
            (kind, *facts[1:])
            for kind, facts in run.reports
            if kind in ("started", "handled") and facts[0] == room
        ]
        first = log.index(steps[0][1:]) if steps else 0
        expected = [(kind, *event) for event in log[first:] for kind in ("started", "handled")]
        assert steps == expected[: len(steps)], f"{run.name} in room {room}"


def check_follower(kind, cursors, log):
    logged = {cursor for _, cursor in log}
    eventually(lambda: logged <= set(cursors), f"the {kind} follower has read the log")
    assert "gap" not in cursors, kind
    assert [*map(position, cursors)] == [*range(1, len(cursors) + 1)], kind


@pytest.mark.timeout(600 * ROUNDS)
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("jetstream", marks=pytest.mark.long)])
def test_every_flushed_event_is_handled_and_strict_readers_agree(link, tmp_path, engine):
    """Every flushed event is in the log, and every reader handles it.

    A restart repeats only unfinished work. Each writer's events keep their order, and ordered
    readers see exactly the order of the log.
    """
    with Servers() as servers, ExitStack() as stack:
        servers.start(engine)
        urls = [site.url for site in servers.sites]
        clients = [
            stack.enter_context(closing(kind(tmp_path / name, urls, strict)))
            for name, (kind, strict) in CLIENTS.items()
        ]
        for client in clients:
            client.start()
            stack.push(client.describe_failure)
        followers = stack.enter_context(Followers(urls, "chat", ROOMS[0]))

        for _ in range(ROUNDS):
            strike(servers, clients, link)
        wait_for_commits(clients)
        for client in clients:
            client.driver.request("finish")

        logs = [asyncio.run(read_logs(site)) for site in servers.sites]
        assert logs[0] == logs[-1]
        for kind, cursors in followers.cursors.items():
            check_follower(kind, cursors, logs[0][ROOMS[0]])
        for client, (room, log) in itertools.product(clients, logs[0].items()):
            texts = [text for text, _ in log]
            assert len(texts) == len(set(texts))
            check_writer(client, room, texts)
            check_all_handled(client, room, texts)
            check_only_unfinished_repeated(client, room)
            if client.strict[room]:
                check_strict_order(client, room, log)
            else:
                assert client.said("unfinished", room), "its loop has failed and started again"
            assert client.said("problem") == [], client.name


def read_texts(servers):
    return [json.loads(text).strip() for text, _ in asyncio.run(read_logs(servers.sites[0]))["one"]]


def restore(servers, clients, file):
    """One client is killed meanwhile, and one paused. Returns the texts that the export lacks."""
    wait_for_commits(clients)
    confirmed = set(read_texts(servers))
    servers.history("export", file)
    exported = set(read_texts(servers))
    eventually(
        lambda: all(
            {text for _, text, _ in each.said("handled")[-1:]} - exported for each in clients
        ),
        "all have read beyond the export",
    )
    killed, paused = dice.sample(clients, 2)
    print(f"{time.strftime('%X')} restore; {killed.name} killed")
    killed.end(False)
    paused.send_signal(signal.SIGSTOP)
    try:
        with servers.stopped():  # so that no append is under way
            pass
        stored = set(read_texts(servers))
        with servers.stopped():
            servers.wipe()
            servers.history("import", file)
        restored = set(read_texts(servers))
        assert confirmed <= restored, "the restore has lost events from before the export"
        return stored - restored
    finally:
        paused.send_signal(signal.SIGCONT)
        killed.start()


def check_outcomes(client, texts, lost):
    """A text is "CLIENT RUN BATCH NUMBER"."""
    promised = {text for kind in ("confirmed", "queued") for _, text in client.said(kind)}
    assert promised - lost - set(texts) == set(), "promised, but not in the log"
    assert {text for _, text in client.said("refused")} & set(texts) == set()
    own = [[*map(int, text.split()[1:])] for text in texts if text.startswith(client.name)]
    assert own == sorted(own), f"the events of {client.name} changed their order"


def check_consumed(client, texts, lost):
    """Each run goes on where the last one has ended, or repeats the event that was in hand.

    A lost event comes again if its author had no confirmation yet.
    """
    texts = [text for text in texts if text not in lost]
    done = 0
    for run in client.runs:
        if handled := [text for _, text, _ in run.said("handled") if text not in lost]:
            first = texts.index(handled[0])
            assert first in (done - 1, done), run.name
            done = first + len(handled)
            assert handled == texts[first:done], run.name


@pytest.mark.timeout(600 * ROUNDS)
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("jetstream", marks=pytest.mark.long)])
def test_join_stores_what_it_promises_and_consumes_all_of_it(link, tmp_path, engine):
    """Every confirmed or queued event is in the log, no refused one is, and consume() skips none.

    After the restore of an export that lacks the newest events, consume() repeats no old one.
    """
    kinds = {"python": writers.PythonJoiner, "nodejs": writers.NodejsJoiner}
    with Servers() as servers, ExitStack() as stack:
        servers.start(engine)
        urls = [site.url for site in servers.sites]
        clients = [kind(tmp_path / name, urls, {"one": True}) for name, kind in kinds.items()]
        for client in clients:
            stack.enter_context(closing(client)).start()
            stack.push(client.describe_failure)

        lost = set()
        for _ in range(ROUNDS):
            strike(servers, clients, link)
            lost |= restore(servers, clients, tmp_path / "export")
        wait_for_commits(clients)
        for client in clients:
            client.driver.request("finish")

        texts = read_texts(servers)
        assert lost
        for client in clients:
            check_outcomes(client, texts, lost)
            check_all_handled(client, "one", texts)
            check_consumed(client, texts, lost)
            assert client.said("problem") == [], client.name


def stall_commits(servers, clients):
    """For longer than the short timeout of a call. The commits then go on, and come too late."""
    wait_for_commits(clients)
    print(f"{time.strftime('%X')} commits stalled")
    with servers.stalled():
        time.sleep(STALL_S)


def cut_off_leader(servers, clients):
    """The first service stays with the deposed leader, while the other one's clients go on.

    That server must lead the cluster too. Any other notices the partition before the elections end.
    """
    with servers.stopped():
        servers.nats.wait_ready()
        leader = servers.first_nats = servers.nats.find_meta_leader()
        servers.configure("chat")
    wait_for_commits(clients)
    asyncio.run(servers.nats.lead(leader))
    print(f"{time.strftime('%X')} leader cut off")
    with servers.nats.cut_off(leader):
        time.sleep(PARTITION_S)


def read_history(clients, *more):
    assert [client.said("problem") for client in clients] == [[], []]
    return History([*(run.reports for client in clients for run in client.runs), *more])


def has_lost_a_job(client):
    """Whether a worker has found the list empty, then with a job, and then lost that job."""
    return any(not taken[0] and any(taken) and not taken[-1] for _, taken in client.said("worked"))


def read_value(urls):
    """The last version, and the reports of its read."""
    with sync.join(urls, "chat", "one", public=True) as room:
        start_s = time.monotonic()
        version = room.get_value("door").data
        started = "started", ["one", "last", "newcomer", "get", None, start_s]
        return version, [started, ("confirmed", ["one", "last", time.monotonic(), version])]


@pytest.mark.timeout(600 * ROUNDS)
@pytest.mark.parametrize("engine", ["sqlite", pytest.param("jetstream", marks=pytest.mark.long)])
def test_the_calls_of_ten_members_on_a_value_are_linearizable(link, tmp_path, engine):
    """Each call takes effect between its start and its end, and no refused change takes effect.

    A change with an unknown outcome takes effect before its member's next call succeeds, or never.
    No listener goes back to an older version.

    Each member makes up to four calls at once, so that its client merges them, and a third of the
    calls time out. Commits also stall. On NATS, the leader of all streams is cut off, while one of
    the two services stays connected to that leader.
    """
    kinds = {"python": writers.PythonCaller, "nodejs": writers.NodejsCaller}
    with Servers() as servers, ExitStack() as stack:
        servers.start(engine)
        urls = [site.url for site in servers.sites]
        clients = [kind(tmp_path / name, urls, {}) for name, kind in kinds.items()]
        for client in clients:
            stack.enter_context(closing(client)).start()
            stack.push(client.describe_failure)
        eventually(lambda: all(len(each.said("confirmed")) >= 30 for each in clients), "calls")
        eventually(lambda: all(map(has_lost_a_job, clients)), "a lost race for a job")
        patient = (call for call in read_history(clients).calls.values() if call.timeout_s > 1)
        assert {call.outcome for call in patient} <= {"confirmed", "unreported"}

        for _ in range(ROUNDS):
            strike(servers, clients, link)
            stall_commits(servers, clients)
            if servers.nats:
                cut_off_leader(servers, clients)
        wait_for_commits(clients)
        for client in clients:
            client.driver.request("finish")

        version, last_read = read_value(urls)
        for client in clients:
            eventually(lambda each=client: each.said("seen")[-1][1] == version, "the last version")
        history = read_history(clients, last_read)
        print(history.count_outcomes(), len(history.find_merged()), "in merged attempts")
        history.check()
        assert {call.member.split()[0] for call in history.find_merged()} == set(kinds)
