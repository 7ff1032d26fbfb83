"""Programs with `localFirst` and a real server: their state on real disks, and in a page."""

import base64
import signal
import subprocess
from unittest import mock

import pytest

from srpnode import Encryption, create_secret
from srpnode.sync import join
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.evaluator import Evaluator, start_browser, start_node
from tests.support.clients.pages import Handler
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("rooms offline")]

CHAT = '[[application]]\nname = "chat"\nhistory = "7d"'
NOWHERE = "http://127.0.0.1:9"
# Each device prints the first version of its settings if it has `local`, and queues `readings`.
# Those are sizes, or steps: "fill" or "free" its disk, "chdir", "set" the settings, or "crash".
PYTHON = """
import os, queue, sys
from srpnode.sync import join
url, secret, state, local, *readings = sys.argv[1:]
with join(url, "chat", secret, state=state, **({"local_first": True} if local else {})) as room:
    if local:
        versions = queue.Queue()
        room.on_value("settings", versions.put)
        print((first := versions.get()).data[:6], str(first.synced).lower())
    for size in readings:
        if size == "fill":
            os.system(f"cat /dev/zero > {state}/filler 2> /dev/null")
        elif size == "free":
            os.remove(f"{state}/filler")
        elif size == "chdir":
            os.chdir("elsewhere")
        elif size == "set":
            room.set_value("settings", "active" + 39_000 * " ")
        elif size == "crash":
            room.flush()
            os._exit(0)
        else:
            room.queue("reading", os.urandom(int(size)))
    if not url.endswith(":9"):
        room.flush()
"""
NODEJS = """
const [module, url, secret, state, local, ...readings] = process.argv.slice(1)
const { join } = await import(module)
const room = await join(url, 'chat', secret, { state, ...(local && { localFirst: true }) })
if (local) {
  const first = await new Promise(resolve => room.onValue('settings', resolve))
  console.log(first.data.slice(0, 6), first.synced)
}
const { exec } = await import('node:child_process')
for (const size of readings) {
  if (size === 'fill') await new Promise(done => exec(`cat /dev/zero > ${state}/filler`, done))
  else if (size === 'free') await new Promise(done => exec(`rm ${state}/filler`, done))
  else if (size === 'chdir') process.chdir('elsewhere')
  else if (size === 'set') await room.setValue('settings', 'active' + ' '.repeat(39_000))
  else if (size === 'crash') await room.flush().then(() => process.exit())
  else await room.queue('reading', new Uint8Array(Number(size)))
}
if (!url.endsWith(':9')) await room.flush()
await room.close()
"""
LATEST = """
const [module, url, secret, state] = process.argv.slice(1)
const { join } = await import(module)
const room = await join(url, 'chat', secret, { state, localFirst: true })
room.watch('said', list => {
  console.log(list.map(({ data }) => data).join())
  if (list.synced) room.close()
}, { latest: 3 })
"""
# No sync ever ends, and the program leaves its room open for the exit.
HANGING_SYNC = """
import os, queue, sys, threading
from srpnode.sync import join
url, secret, state = sys.argv[1:]
has_begun, versions = threading.Event(), queue.Queue()
os.fsync = lambda _: (has_begun.set(), threading.Event().wait())
room = join(url, "chat", secret, state=state, local_first=True)
room.on_value("settings", versions.put)
versions.get()
has_begun.wait()
room.set_value("settings", "active")
print(versions.get().data)
"""
IS_CLEARED = """
const { connection } = my.room.client.network.state.storage
await until(() => {
  try {
    connection.transaction('entries')
  } catch {
    return true
  }
})
"""
VISIT = """
await my.room?.close()
my.room = await join(url, 'chat', secret, { state, localFirst: true })
const describe = (data, { synced }) => `${data}${synced ? '' : ' (copy)'}`
my.list = my.value = 'nothing yet'
const show = list => (my.list = describe(list.map(({ data }) => data), list))
my.room.watch('said', show, { latest: my.latest ?? undefined })
my.room.onValue('settings', version => {
  my.value = version && describe(version.data.slice(0, 6), version)
})
"""
SHOWS = "await until(() => my.list === list && my.value === value)"


@pytest.fixture(scope="module")
def site():
    with Site(CHAT) as running:
        yield running


@pytest.fixture
def secret():
    return create_secret()


@pytest.fixture
def operator(site, secret):
    with join(site.url, "chat", secret) as room:
        room.set_value("settings", "paused" + 39_000 * " ")
        yield room


@pytest.fixture(params=["python", "nodejs"])
def boot(request, secret, operator):
    def run(url, state, *sizes, version=TODAY, local="local", cwd=None):
        command = [*version.python, "-c", PYTHON]
        if request.param == "nodejs":
            command = [node(), "--input-type=module", "-e", NODEJS, version.web / "src/node.js"]
        command += [url, secret, state, local, *map(str, sizes)]
        return subprocess.check_output(command, text=True, timeout=DEADLINE_S, cwd=cwd).strip()

    return run


@pytest.fixture
def small_disk(tmp_path):
    needs.require_root("a small file system")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", tmp_path], check=True)


def list_sizes(room):
    return [len(event.data) for event in room.latest("reading", 9)]


def test_a_device_boots_offline_also_after_a_rollback(boot, site, operator, tmp_path):
    RELEASED.require()
    assert boot(site.url, tmp_path) == "paused true"
    assert boot(NOWHERE, tmp_path, 1) == "paused false"

    boot(site.url, tmp_path, 2, version=RELEASED, local="")

    assert list_sizes(operator) == [1, 2]
    assert boot(NOWHERE, tmp_path) == "paused false"


@pytest.mark.parametrize(  # the gate has Node.js in virtual time
    "boot", ["python", pytest.param("nodejs", marks=pytest.mark.long)], indirect=True
)
def test_on_a_full_disk_the_copy_gives_way_to_an_event(boot, site, operator, small_disk):
    boot(site.url, small_disk)

    assert boot(NOWHERE, small_disk, 1, "fill", 5000) == "paused false"

    (small_disk / "filler").unlink()
    assert boot(site.url, small_disk) == "paused true"
    assert list_sizes(operator) == [1, 5000]


def test_a_device_starts_and_keeps_a_new_setting_on_a_full_disk(boot, site, small_disk):
    boot(site.url, small_disk)

    boot(site.url, small_disk, "fill", "set")
    subprocess.run(f"cat /dev/zero >> {small_disk}/filler", shell=True, stderr=subprocess.DEVNULL)

    assert boot(NOWHERE, small_disk) == "active false"


@pytest.mark.long  # the gate has this in virtual time
def test_a_copy_that_gave_way_returns_with_the_space(boot, site, small_disk):
    boot(site.url, small_disk)

    boot(NOWHERE, small_disk, 1, "fill", 5000, "free")

    assert boot(NOWHERE, small_disk) == "paused false"


def test_a_sync_delays_no_callback_no_call_and_no_exit(site, secret, operator, tmp_path):
    command = [*TODAY.python, "-c", HANGING_SYNC, site.url, secret, tmp_path]

    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == "active\n"


def test_a_relative_state_stays_in_place_after_chdir(boot, site, tmp_path):
    (tmp_path / "elsewhere").mkdir()

    boot(site.url, "state", "chdir", "set", 1, cwd=tmp_path)

    assert boot(NOWHERE, tmp_path / "state") == "active false"
    assert list((tmp_path / "elsewhere").iterdir()) == []


@pytest.mark.long
def test_a_release_and_today_show_each_others_copy_of_a_value(boot, site, tmp_path):
    RELEASED.require()

    boot(site.url, tmp_path, version=RELEASED)
    assert boot(site.url, tmp_path, "set") == "paused false"

    assert boot(NOWHERE, tmp_path, version=RELEASED) == "active false"


def test_a_release_and_today_take_turns_with_a_list(site, secret, operator, tmp_path):
    RELEASED.require()
    shown = []

    for number, version in enumerate([RELEASED, TODAY, TODAY, RELEASED, TODAY]):
        operator.send("said", number)
        command = [node(), "--input-type=module", "-e", LATEST, version.web / "src/node.js"]
        command += [site.url, secret, tmp_path]
        shown.append(subprocess.check_output(command, text=True, timeout=DEADLINE_S).split())

    assert shown == [["0"], ["0", "0,1"], ["0,1", "0,1,2"], ["0,1,2", "1,2,3"], ["1,2,3", "2,3,4"]]


@pytest.mark.long
def test_a_state_has_what_the_manual_says(boot, site, secret, tmp_path, request):
    """docs/guide/security.md, "What a device keeps"."""
    key = Encryption.create_shared_key(secret)

    def find(*texts):
        contents = [file.read_bytes() for file in tmp_path.rglob("*") if file.is_file()]
        return any(text in content for text in texts for content in contents)

    def has_key():
        return find(key, key.hex().encode(), base64.urlsafe_b64encode(key).rstrip(b"="))

    boot(site.url, tmp_path)
    assert not has_key()
    assert not find(secret.encode(), b"paused")

    boot(site.url, tmp_path, 1, "crash")
    assert has_key()

    boot(site.url, tmp_path)
    assert has_key() == (request.node.callspec.params["boot"] == "nodejs")


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
def test_a_page_has_its_whole_copy_after_its_site_data_was_cleared(kind, site, secret, operator):
    def clear_site_data(handler):
        if handler.path == "/?clear":
            handler.send_header("Clear-Site-Data", '"storage"')
        end_headers(handler)

    needs.require_root("a browser")
    end_headers = Handler.end_headers
    for number in 1, 2, 3:
        operator.send("said", number)
    with start_browser(kind) as browser:
        page = Evaluator(browser.page("first"), secret=secret, state="cleared")
        page(VISIT + SHOWS, url=site.url, list="1,2,3", value="paused")
        with mock.patch.object(Handler, "end_headers", clear_site_data):
            page("await fetch('/?clear'); " + IS_CLEARED)

        page("for (const number of [4, 5]) await my.room.send('said', number)")
        page(SHOWS, list="1,2,3,4,5", value="paused")

        shown = page(VISIT + "await until(() => /copy/.test(my.list)); return my.list", url=NOWHERE)
        assert shown == "1,2,3,4,5 (copy)"
        assert page.driver.errors() == []


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
def test_a_page_keeps_its_copy_until_its_state_is_removed(kind, site, secret, operator):
    needs.require_root("a browser")
    operator.send("said", 1)
    with start_browser(kind) as browser:
        page = Evaluator(browser.page("first"), secret=secret, state="offline")
        page(VISIT + SHOWS, url=site.url, list="1", value="paused")
        for number in 2, 3:
            operator.send("said", number)
        page(SHOWS, list="1,2,3", value="paused")

        page(VISIT + SHOWS, url=NOWHERE, list="1,2,3 (copy)", value="paused (copy)")

        page("await my.room.close(); await removeState(state)")
        page(
            VISIT + "await my.room.queue('said', 4);" + SHOWS,
            url=NOWHERE,
            list="4 (copy)",
            value="nothing yet",
        )
        assert page.driver.errors() == []


@pytest.mark.long  # the gate has this in virtual time
@pytest.mark.parametrize("latest", [None, 2])
def test_listeners_end_with_the_data_of_a_restored_and_a_purged_server(latest, secret, tmp_path):
    def history(*words):
        command = [*TODAY.srpnode, "history", *words, "-c", site.node.file]
        subprocess.run(command, check=True, timeout=DEADLINE_S)

    with Site(CHAT, gateway=False) as site, start_node() as process:
        nodejs = Evaluator(process, url=site.url, secret=secret, state=str(tmp_path / "state"))
        nodejs("my.latest = latest", latest=latest)
        change = "await my.room.send('said', text); await my.room.setValue('settings', text);"
        nodejs(VISIT + change, text="old")
        history("export", tmp_path / "export")
        nodejs(change + SHOWS, text="new", list="old,new", value="new")

        site.service.end(signal.SIGTERM)
        site.configure(CHAT, http={"state_dir": str(tmp_path / "server")})
        history("import", tmp_path / "export")
        site.service.start()
        nodejs(SHOWS, list="old", value="old")
        nodejs(
            VISIT + SHOWS + ";await my.room.close()",
            url=NOWHERE,
            list="old (copy)",
            value="old (copy)",
        )

        history("purge", "--application=chat")
        nodejs(VISIT + SHOWS, list="", value=None)
        nodejs(VISIT + SHOWS, url=NOWHERE, list=" (copy)", value="nothing yet")
