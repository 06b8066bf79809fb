"""What all pages have in common."""

import re

from tests.support.browsers import Tabs, visitor, words
from tests.support.servers import Api


def test_an_unknown_address_is_a_page_of_the_console(console: Api, tabs: Tabs) -> None:
    page = tabs.open(console, console.site.role("viewer"))
    page.goto("/nothing")
    assert page.locator("h1").inner_text() == "Not found"


def test_a_role_that_may_not_look_is_told_so(console: Api) -> None:
    answer = visitor(console, "producer").get("/")
    assert answer.status_code == 403
    assert "needs the capability viewer" in words(answer)


def test_static_files_are_compressed_and_kept(console: Api) -> None:
    client = console.client()
    paths = set(re.findall(r'"(/static/[^"]+)"', client.get("/sign-in").text))
    assert len(paths) == 3
    for path in paths:
        headers = client.get(path).headers
        assert headers["content-encoding"] == "gzip"
        assert "immutable" in headers["cache-control"]
