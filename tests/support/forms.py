"""Sends the forms of a page as a browser would."""

from html.parser import HTMLParser

import httpx


class Forms(HTMLParser):
    """The fields of each form, by the last segment of its address."""

    def __init__(self, page: httpx.Response) -> None:
        super().__init__()
        self.found: dict[str, tuple[str, dict[str, str]]] = {}
        self._fields: dict[str, str] = {}
        self._area: str | None = None
        self.feed(page.text.replace("\r\n", "\n"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Note a form or a field. A button with a name counts as pressed."""
        given = {name: value or "" for name, value in attrs}
        if tag == "form":
            action, self._fields = given.get("action", ""), {}
            self.found[action.partition("?")[0].rpartition("/")[2]] = action, self._fields
        elif tag == "textarea":
            self._area = given.get("name")
        elif given.get("type") in ("checkbox", "radio"):
            return
        elif tag in ("input", "button") and "name" in given:
            self._fields[given["name"]] = given.get("value", "")

    def handle_data(self, data: str) -> None:
        """Note the content of a text area."""
        if self._area:
            text = data.removeprefix("\n")
            self._fields[self._area], self._area = text, None


def fields(page: httpx.Response, form: str) -> dict[str, str]:
    """Return what a form contains."""
    return Forms(page).found[form][1]


def send(client: httpx.Client, page: httpx.Response, form: str, **typed: str) -> httpx.Response:
    """Type into a form, and send it."""
    action, given = Forms(page).found[form]
    data = {name: value.replace("\n", "\r\n") for name, value in (given | typed).items()}
    return client.post(action, data=data)
