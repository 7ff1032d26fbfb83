"""The manual's logout, beside a second tab with an unsent line."""

import contextlib
from types import SimpleNamespace

import pytest

from srpnode.sync import create_secret, join
from tests.browser.window import Window
from tests.support.base import needs
from tests.support.clients.manual import blocks
from tests.support.clients.members import serve_on_loopback
from tests.support.clients.pages import poll
from tests.support.servers.site import Site

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("logout")]

NOWHERE = "http://127.0.0.1:9"
APPLICATION = """
my.questions = []
my.warnings = []
console.warn = text => my.warnings.push(text)
const confirm = text => my.questions.push(text) && my.agrees
RECIPE
if (secret) logIn(secret)
Object.assign(my, await openChat(server, () => (my.showsLogin = true)))
my.room?.watch('said', events => (my.lines = events.map(({ data }) => data)))
return localStorage.login && JSON.parse(localStorage.login).state
"""
# Firefox cannot be told to freeze a tab. A worker in a synchronous request handles no event either.
BLOCKED_WORKER = """
const code = `
  import { join } from '${location.origin}/dist/srpnode.js'
  const room = await join('${server}', 'hello', '${secret}', { state: '${state}' })
  await room.queue('said', 'unsent')
  postMessage('queued')
  const request = new XMLHttpRequest()
  while (!request.responseText.includes('thaw')) {
    request.open('GET', '${location.origin}/requests?page=worker&after=0', false)
    request.send()
  }`
const url = URL.createObjectURL(new Blob([code], { type: 'text/javascript' }))
my.worker = new Worker(url, { type: 'module' })
await new Promise(resolve => (my.worker.onmessage = resolve))
"""


@pytest.fixture(scope="module")
def stage():
    needs.require_root("a browser")
    with contextlib.ExitStack() as stack:
        history = '[[application]]\nname = "hello"\nhistory = "1d"'
        site = stack.enter_context(Site(history, gateway=False))
        server = stack.enter_context(serve_on_loopback())
        yield SimpleNamespace(site=site, server=server, stack=stack, windows={})


@pytest.fixture(params=["chromium", pytest.param("firefox", marks=pytest.mark.long)])
def window(stage, request):
    if (kind := request.param) not in stage.windows:
        stage.windows[kind] = Window(kind, stage.server, stage.stack)
    yield stage.windows[kind]
    stage.windows[kind].close_frames()
    stage.windows[kind].first("localStorage.clear()")


def start(page, server=NOWHERE, secret=""):
    """Runs the application, after a login if there is a secret. Returns the name of its state."""
    (recipe,) = blocks("docs/reference/offline-recipes.md", "js", "Log out")
    code = APPLICATION.replace("RECIPE", recipe.replace("export ", ""))
    return page(code, server=server, secret=secret)


def log_out(page, agrees):
    """Returns the questions to the user."""
    return page("my.agrees = agrees; await my.logOut(); return my.questions", agrees=agrees)


def test_a_logout_asks_about_the_unsent_line_of_another_tab(stage, window):
    secret, page, other = create_secret(), window.open_frame(), window.open_frame()
    state = start(page, secret=secret)
    start(other)
    other("await my.room.queue('said', 'unsent')")
    assert page("await my.room.flush(); return my.room.queued") == 0

    assert log_out(page, agrees=False) == ["Log out and lose 1 unsent message(s)?"]

    online = window.open_frame()
    assert start(online, stage.site.url) == state
    assert log_out(online, agrees=False) == []
    with join(stage.site.url, "hello", secret) as room:
        assert [event.data for event in room.latest("said", 9)] == ["unsent"]
    other("await until(() => my.showsLogin && my.room.status.code === 'closed')")
    poll(lambda: not window.has_database(state), "the removal")
    assert other.driver.errors() == page.driver.errors() == []


def test_a_logout_asks_again_about_a_line_that_came_during_its_question(window):
    page, other = window.open_frame(), window.open_frame()
    start(page, secret=create_secret())
    start(other)
    other("window.say = () => my.room.queue('said', 'unsent'); await say()")
    # A real dialog blocks only its own tab. Here the next count waits for the other frame instead.
    page("""const { client } = my.room
    const count = client.countUnsent.bind(client)
    client.countUnsent = async () => {
      if (my.questions.length === 1) await parent.frames[1].say()
      return count()
    }""")

    questions = log_out(page, agrees=True)

    assert questions == [f"Log out and lose {count} unsent message(s)?" for count in (1, 2)]


def test_a_late_logout_leaves_the_next_user_logged_in(window):
    page = window.open_frame()
    start(page, secret=create_secret())

    page("const leaving = my.logOut(); localStorage.login = 'the next user'; await leaving")

    assert page("return my.showsLogin && localStorage.login") == "the next user"


def log_in_again(stage, window, page):
    """Logs out beside a frozen client, reloads, and lets the next user send a line."""
    assert log_out(page, agrees=True) == ["Log out and lose 1 unsent message(s)?"]
    assert page("return my.showsLogin && my.warnings.some(text => /another tab blocks/.test(text))")
    window.close_frames()
    reloaded = window.open_frame()
    start(reloaded, stage.site.url, create_secret())
    reloaded("await my.room.send('said', 'of the next user')")


def check_that_nothing_returns(stage, window, old_state):
    poll(lambda: not window.has_database(f"srpnode state {old_state}"), "the removal")
    window.close_frames()
    page = window.open_frame()
    start(page, stage.site.url)
    page("await until(() => my.lines && !Object.keys(localStorage).join().includes('old state'))")
    assert page("return my.lines") == ["of the next user"]
    assert not window.has_database(old_state)


@pytest.mark.parametrize("window", ["chromium"], indirect=True)
def test_the_next_user_logs_in_beside_a_frozen_tab(stage, window):
    page, (tab, set_lifecycle) = window.open_frame(), window.open_tab()
    state = start(page, secret=create_secret())
    tab("await until(() => localStorage.login)")
    start(tab)
    tab("await my.room.queue('said', 'unsent')")
    set_lifecycle("frozen")

    log_in_again(stage, window, page)
    set_lifecycle("active")

    tab("await until(() => my.showsLogin && my.room.status.code === 'closed')")
    check_that_nothing_returns(stage, window, state)
    assert tab.driver.errors() == []


@pytest.mark.long
@pytest.mark.parametrize("window", ["firefox"], indirect=True)
def test_the_next_user_logs_in_beside_a_blocked_worker(stage, window):
    secret, page, thaw = create_secret(), window.open_frame(), stage.server.page("worker")
    state = start(page, secret=secret)
    window.first(BLOCKED_WORKER, server=NOWHERE, secret=secret, state=state)

    log_in_again(stage, window, page)
    thaw.send('"thaw"')

    check_that_nothing_returns(stage, window, state)
