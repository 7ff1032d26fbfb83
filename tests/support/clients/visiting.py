"""Opens and leaves web pages, and waits for their text."""

from tests.support.clients.pages import poll


def sees(page, text):
    poll(lambda: text in page.request("text"), f"{text!r} in {page.name}")
    return page.request("text")


def leave(page):
    page.request("visit", url="about:blank", **{"as": ""})
    poll(lambda: not page.request("text"), "an empty page")


def visit(page, url, name=""):
    leave(page)
    page.request("visit", url=url, **{"as": name})
