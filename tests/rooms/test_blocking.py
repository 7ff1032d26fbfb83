"""srpnode.sync with a real server: threads, event loops, signals, forks and the exit."""

import asyncio
import contextvars
import logging
import queue
import signal
import sys
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

import srpnode
from srpnode import AccessError, NoHistoryError, UnreachableError, create_secret, mint, sync
from srpnode.rooms.blocking import background, logs
from srpnode.rooms.waits import STOP_POLL_S
from tests.support.base.ports import free_port
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.running import Running
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

HELLO = '[[application]]\nname = "hello"\nhistory = "1d"'
PRELUDE = """
import atexit, functools, logging, multiprocessing, os, queue, sys, threading, time
import srpnode.sync
join = functools.partial(srpnode.sync.join, sys.argv[1], "hello", sys.argv[2])
"""
FORK_WITHOUT_HOOKS = "import ctypes; fork = ctypes.PyDLL(None).fork"
if sys.version_info >= (3, 13):
    # The interpreter keeps its lists of waiting threads on their stacks, which a child's threads
    # reuse. Unless os.fork() clears these lists, any lock can hang. So we skip only the hooks.
    FORK_WITHOUT_HOOKS = """
import os, warnings
os.register_at_fork = lambda **hooks: None
warnings.filterwarnings("ignore", "This process .* is multi-threaded")
fork = os.fork
"""


@pytest.fixture(scope="module")
def site():
    with Site(HELLO, gateway=False) as running:
        yield running


@pytest.fixture
def secret():
    return create_secret()


@pytest.fixture
def room(site, secret):
    with sync.join(site.url, "hello", secret) as joined:
        yield joined


@pytest.fixture
def program(site, secret, tmp_path):
    def start(code, url=site.url, first=""):
        text = first + PRELUDE + textwrap.dedent(code)
        return Running(sys.executable, "-u", "-c", text, url, secret, cwd=tmp_path)

    return start


def said(room):
    return [event.data for event in room.latest("said", 100)]


@pytest.mark.main_job
@pytest.mark.parametrize("name", ["Room", "Client"])
def test_both_forms_have_the_same_calls(name):
    def documented(kind):
        texts = {key: value.__doc__ for key, value in vars(kind).items() if key[0] != "_"}
        return {key for key, text in texts.items() if ":meta private:" not in text}

    assert documented(getattr(sync, name)) - {"id"} == documented(getattr(srpnode, name)) - {
        "network"
    }


@pytest.mark.main_job
def test_calls_work_from_threads_callbacks_and_a_running_event_loop(room):
    replies = queue.Queue()
    room.on("said", lambda event: replies.put(room.send("reply", event.data).data))

    async def notebook():
        room.send("said", 4)

    with ThreadPoolExecutor() as pool:
        list(pool.map(room.send, ["said"] * 4, range(4)))
    asyncio.run(notebook())

    assert [replies.get(timeout=DEADLINE_S) for _ in range(5)] == said(room)


@pytest.mark.main_job
@pytest.mark.parametrize("error", [ConnectionError, SystemExit, KeyboardInterrupt, StopIteration])
@pytest.mark.parametrize("is_in_pool", [False, True])
def test_consume_runs_in_the_callers_thread_and_raises_there(room, error, is_in_pool):
    for number in range(3):
        room.send("job", number)
    calls = []

    def save():
        if len(calls) == 2:
            raise error

    def handle(event):
        calls.append((event.data, threading.current_thread()))
        return pool.submit(save) if is_in_pool else save()

    with ThreadPoolExecutor() as pool:
        with pytest.raises(error):
            room.consume("job", handle, after="start")
        room.consume("job", handle, after="start", until="end")

    assert calls == [(number, threading.current_thread()) for number in (0, 1, 1, 2)]


@pytest.mark.main_job
def test_a_worker_can_be_watched_and_a_script_can_page_back(room):
    first, second = room.send("job", 1), room.send("job", 0)

    with pytest.raises(ZeroDivisionError) as raised:
        room.consume("job", lambda event: 1 / event.data, after="start", on_gap="skip")

    assert raised.value.__notes__[0].endswith(f"{second.id} at the cursor {second.cursor}")
    assert (room.queued, room.count_after(first.cursor)) == (0, 1)
    assert room.latest("job", before=second.cursor) == [first]
    with pytest.raises(TypeError, match='a function or "skip"'):
        room.on("job", print, on_gap="ignore")


@pytest.mark.main_job
def test_coroutines_are_refused(room):
    room.send("job")

    with pytest.raises(TypeError, match="remove its `async`"):
        room.on("job", asyncio.sleep)
    with pytest.raises(TypeError, match="remove its `async`"):
        room.consume("job", lambda _: asyncio.sleep(0), after="start")


@pytest.mark.parametrize("ending", ["room.close()", "sys.exit(0)", "os._exit(0)"])
def test_the_event_of_a_handler_that_closes_or_exits_comes_again(room, program, ending):
    for number in range(3):
        room.send("job", number)
    consume = "room = join(state='worker'); room.consume('job', lambda event: {}, until='end')"

    with program(consume.format(f"event.data and {ending}")) as first:
        assert first.finish() == 0
    with program(consume.format("print(event.data)")) as second:
        assert (second.finish(), second.output) == (0, b"1\n2\n")


@pytest.mark.parametrize("driver", ["", "portable"])
def test_the_exit_runs_the_programs_functions_and_then_flushes(room, program, driver):
    code = """
    room = join(state="state")
    atexit.register(room.queue, "said", "queued")
    atexit.register(room.send, "said", "sent")
    """
    elsewhere = "import aiohttp, ctypes, ifaddr, shutil, sys, uuid; sys.platform = 'darwin'"
    with program(code, first=driver and elsewhere) as script:
        assert (script.finish(), script.log) == (0, "")

    assert said(room) == ["sent", "queued"]


def test_ctrl_c_interrupts_each_call(program):
    calls = [
        "join(network={'timeout_s': 3600})",
        "room.send('said', timeout_s=None)",
        "room.queue('said'); room.flush(None)",
        "room.latest('said', timeout_s=None)",
        "room.consume('said', print)",
        "room.consume('said', print)",
    ]
    code = f"""
    import signal
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGALRM, lambda *_: os.write(1, b"waiting\\n"))
    room = join(state="state")
    for call in {calls}:
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.3)
            exec(compile(call, "call", "exec"))
            sys.exit(call)
        except KeyboardInterrupt:
            pass
    """
    with program(code, url=f"http://127.0.0.1:{free_port()}") as script:
        for _ in calls:
            assert script.line() == "waiting"
            script.send_signal(signal.SIGINT)
        assert script.finish() == 0


def test_a_signal_handler_can_send_wherever_it_interrupts_a_call(room, program):
    """A signal can take effect anywhere, so a tracer interrupts each call at a new line."""
    code = """
    import signal
    room = join()
    heard = queue.SimpleQueue()
    room.on("signal", heard.put)
    signal.signal(signal.SIGUSR1, lambda *_: (room.send("signal", timeout_s=None), heard.get()))
    seen = set()
    def interrupt(frame, *_):
        place = frame.f_code, frame.f_lineno, frame.f_back.f_code, frame.f_back.f_lineno
        if place in seen:
            return interrupt
        seen.add(place)
        sys.settrace(None)
        signal.raise_signal(signal.SIGUSR1)
    for call in (lambda: room.send("said"), lambda: room.update_value("n", lambda n: (n or 0) + 1)):
        while not sys.gettrace():
            sys.settrace(interrupt)
            call()
        sys.settrace(None)
    """
    with program(code) as script:
        assert script.finish() == 0

    assert room.latest("signal")


def test_a_signal_handler_can_send_while_a_fork_pauses_the_loop(room, program):
    first = """
import os, signal
os.register_at_fork(after_in_parent=lambda: signal.raise_signal(signal.SIGUSR1))
"""
    code = """
    room = join()
    signal.signal(signal.SIGUSR1, lambda *_: room.send("signal"))
    if not os.fork():
        os._exit(0)
    """
    with program(code, first=first) as script:
        assert script.finish() == 0

    assert room.latest("signal")


def test_a_forked_child_is_a_member_of_its_own_with_the_same_listeners(room, program):
    code = """
    room = join()
    heard = queue.Queue()
    room.on("said", heard.put)
    if not os.fork():
        room.send("said", f"the child has heard {heard.get().data}")
        sys.exit()
    room.send("said", "its parent")
    os.wait()
    room.send("said", "the parent still works")
    """
    with program(code) as script:
        assert script.finish() == 0
        assert "multiprocessing" not in script.log

    parent, child, again = room.latest("said", 3)
    assert child.data == "the child has heard its parent"
    assert parent.author == again.author != child.author


def test_a_forked_child_leaves_the_state_alone_and_names_the_remedy(room, program):
    code = """
    room = join(state="state")
    if not os.fork():
        try:
            room.send("said", "child")
        except srpnode.StateError as error:
            sys.exit(str(error))
    os.wait()
    room.queue("said", "parent")
    os._exit(0)
    """
    with program(code, url=f"http://127.0.0.1:{free_port()}") as script:
        assert script.finish() == 0
        assert "join after the fork" in script.log
    with program("join(state='state').flush(None)") as script:
        assert script.finish() == 0

    assert said(room) == ["parent"]


@pytest.mark.main_job
def test_a_child_forked_without_the_at_fork_hooks_joins_at_its_first_call(room, program):
    """The loop pauses, so that the fork never meets a thread that waits for the GIL."""
    code = """
    room = join()
    for work in (lambda: room.send("said", [room.client.id, room.status.code]), lambda: None):
        srpnode.rooms.blocking.background.current().pause(resumed := queue.SimpleQueue())
        time.sleep(0.1)
        if not fork():
            work()
            sys.exit()
        resumed.put(None)
        assert os.wait()[1] == 0
    room.send("said")
    """
    with program(code, first=FORK_WITHOUT_HOOKS) as script:
        assert (script.finish(), script.log) == (0, "")

    child, parent = room.latest("said", 9)
    assert child.data == [child.author, "online"]
    assert child.author != parent.author


@pytest.mark.main_job
def test_both_forms_show_one_fingerprint(site, secret, room):
    async def read():
        async with srpnode.join(site.url, "hello", secret) as other:
            return other.fingerprint

    assert asyncio.run(read()) == room.fingerprint


def test_the_master_of_uwsgi_gets_no_thread_or_a_warning(program):
    code = """
    import types
    sys.modules["uwsgi"] = types.SimpleNamespace(opt={}, masterpid=os.getpid)
    room = join(start_offline=True)
    assert threading.active_count() == 1
    room.send("said")
    """
    with program(code) as script:
        assert script.finish() == 0
        assert script.log.count("--lazy-apps") == 1


def test_a_child_that_cannot_connect_keeps_the_timeouts_and_errors_of_its_calls(program):
    code = """
    parent = os.getpid()
    token = srpnode.mint(bytes(32), "web")
    room = join(token=lambda: token if os.getpid() == parent else time.sleep(3600), timeout_s=3600)
    if os.fork():
        sys.exit(os.wait()[1])
    call = functools.partial(room.call, "ab" * 32)
    for method in (room.send, room.latest, call, lambda _, timeout_s: room.close(timeout_s)):
        try:
            method("said", timeout_s=0.1)
        except srpnode.NetworkError as error:
            print(type(error).__name__)
    """
    with program(code) as script:
        assert script.finish() == 0

    assert script.output == b"StillQueuedError\nStalledError\nCallError\nDeliveryError\n"


def test_the_first_broadcast_of_a_child_reaches_the_members(room, program):
    heard = queue.Queue()
    room.on_members(heard.put)
    room.on_broadcast("ring", heard.put)
    assert heard.get(timeout=DEADLINE_S) == []

    with program("room = join(); os.wait() if os.fork() else print(room.broadcast('ring'))") as run:
        assert (run.finish(), run.output) == (0, b"1\n")


@pytest.mark.main_job
def test_a_fork_inside_a_callback_resumes_no_listener(program):
    code = """
    room = join()
    done = threading.Event()

    def work():
        room.on("said", lambda _: done.set(), after="start")
        room.send("said")
        done.wait()

    def start(event):
        print("called")
        if not multiprocessing.parent_process():
            child = multiprocessing.get_context("fork").Process(target=work)
            child.start()
            child.join()
            print(child.exitcode)
            done.set()

    room.on("job", start, after="start")
    room.send("job")
    done.wait()
    """
    with program(code) as script:
        assert (script.finish(), script.output) == (0, b"called\n0\n")


@pytest.mark.main_job
def test_a_child_of_multiprocessing_warns_once_of_inherited_callbacks(program):
    code = """
    room = join()
    heard = queue.Queue()
    room.on("job", heard.put)
    multiprocessing.get_context("fork").Process(target=lambda: (heard.get(), heard.get())).start()
    room.send("job")
    room.send("job")
    """
    with program(code) as script:
        assert script.finish() == 0
        assert script.log.count('get_context("spawn")') == 1


@pytest.fixture
def handler():
    added = logging.Handler(logging.WARNING)
    logging.root.addHandler(added)
    yield added
    logging.root.removeHandler(added)


@pytest.mark.main_job
def test_a_logging_handler_queues_the_warning_of_an_outage(handler, secret, tmp_path, capsys):
    queued = queue.Queue()
    handler.emit = lambda record: queued.put(room.queue("log", record.getMessage()))

    with handler.lock:  # as while the application itself logs
        room = sync.join(f"http://127.0.0.1:{free_port()}", "hello", secret, state=tmp_path)
        room.queue("log", "started")
        eventually(lambda: room.status.code == "offline", "the outage")

    with room:
        assert queued.get(timeout=DEADLINE_S).data

    printed = capsys.readouterr().err
    assert "will be sent at the next start" in printed
    assert "Traceback" not in printed


@pytest.mark.main_job
def test_logging_outlasts_a_handler_that_fails_or_lags(handler, monkeypatch):
    """No call of a room logs that much, so it logs on the library's loop itself."""
    monkeypatch.setattr(logs, "WAITING_MAX", 2)
    handler.emit = mock.Mock(side_effect=OSError)

    async def flood():
        for _ in range(5):
            logging.getLogger("srpnode").warning("news")

    with handler.lock:
        background.run(flood)

    eventually(lambda: "were dropped" in str(handler.emit.call_args), "the count")


@pytest.mark.main_job
def test_a_slow_handler_hears_of_a_loss_before_the_with_statement_ends(handler, secret):
    """A child of multiprocessing may end right then, and runs no function of atexit."""
    request = contextvars.ContextVar("request", default=None)
    seen = []

    def emit(record):
        time.sleep(3 * logs.CALL_S)
        seen.append((record.levelname, request.get()))

    handler.emit = emit
    room = sync.join(f"http://127.0.0.1:{free_port()}", "hello", secret, start_offline=True)
    request.set(7)

    with pytest.raises(sync.StillQueuedError), room:
        room.send("said", timeout_s=0)

    assert ("ERROR", 7) in seen


def test_a_forked_child_reports_no_problem_while_it_joins(program):
    code = """
    room = join()
    codes = queue.Queue()
    room.on_status(lambda status: codes.put(status.code))
    codes.get()
    os.wait() if os.fork() else print(codes.get())
    """
    with program(code) as script:
        assert (script.finish(), script.output) == (0, b"online\n")


def test_calls_notice_that_the_thread_of_the_library_is_gone(program):
    code = """
    room = join()
    loop = srpnode.rooms.blocking.background.current().loop

    def attempt(call, *arguments, **options):
        try:
            call(*arguments, **options)
        except srpnode.ClosedError as error:
            print(error)

    caller = threading.Thread(target=lambda: attempt(room.call, "ab" * 32, "job", timeout_s=None))
    caller.start()
    room.send("job")
    attempt(room.consume, "job", lambda _: loop.call_soon_threadsafe(loop.stop), after="start")
    attempt(room.send, "job")
    caller.join()
    os._exit(0)
    """
    with program(code) as script:
        assert (script.finish(), script.output.count(b"is gone")) == (0, 3)


@pytest.mark.main_job
def test_consume_ends_at_its_stop_without_polling_it(room):
    cursor = room.send("job").cursor
    stop = threading.Event()
    stop.is_set = mock.Mock(wraps=stop.is_set)
    threading.Timer(20 * STOP_POLL_S, stop.set).start()

    assert room.consume("job", print, after=cursor, stop=stop) == cursor
    assert stop.is_set.call_count < 10


def test_gevent_gets_an_error_that_names_it(program):
    with program("join()", first="from gevent import monkey; monkey.patch_all()") as script:
        assert script.wait(DEADLINE_S) == 1
        assert "gevent has patched this process" in script.log


def test_joining_without_a_state_needs_the_server(secret):
    with pytest.raises(UnreachableError):
        sync.join(f"http://127.0.0.1:{free_port()}", "hello", secret, network={"timeout_s": 0.5})


def test_a_lack_of_history_matters_only_to_events(site, secret):
    with sync.join(site.url, "renamed", secret) as room:
        assert room.status.ok
        with pytest.raises(NoHistoryError, match='name = "renamed"'):
            room.send("said")
        assert room.status.code == "no_history"


def test_a_refused_token_fails_a_join_but_only_delays_a_queued_event(secret, tmp_path):
    with Site(HELLO, "[access]\nrequire_token = true", gateway=False) as site:
        issuer = next(site.node.directory.rglob("node.secret")).read_text()
        tokens = [mint(bytes(32), "sensor")]
        with pytest.raises(AccessError):
            sync.join(site.url, "hello", secret, token=tokens[0])

        with sync.join(site.url, "hello", secret, token=lambda: tokens[-1], state=tmp_path) as room:
            room.queue("said", "patient")
            eventually(lambda: room.status.code == "denied", "the refusal")
            with pytest.raises(AccessError) as raised:
                room.latest("said", timeout_s=0.1)
            assert raised.value.code == "token_invalid"
            assert isinstance(raised.value, srpnode.StalledError)
            tokens.append(mint(issuer, "sensor"))
            room.flush(DEADLINE_S)
            assert said(room) == ["patient"]
