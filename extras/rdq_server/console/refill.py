"""Puts what was typed back into a form of a finished page, and marks the mistake.

It works on the HTML, so a new form needs no code for this. Hidden fields are not filled: they say
what the page has shown, and the page is new. Templates escape all text, so each "<" begins a tag.
"""

import re
from dataclasses import dataclass, field
from html import unescape
from typing import Final

from markupsafe import Markup

from rdq_server.console.assets import TEMPLATES
from rdq_server.console.sent import Sent
from rdq_server.console.text import exact

_TAG: Final = re.compile(r"<(/?)(form|details|input|select|option|textarea|button)\b([^>]*)>")
_ATTRIBUTE: Final = re.compile(r"""([\w-]+)(?:=(?:"([^"]*)"|'([^']*)'))?""")
_BOXES: Final = ("checkbox", "radio")


@dataclass(eq=False)
class _Element:
    """One of the elements that `_TAG` names. `around` contain it, the outermost first."""

    tag: str
    attributes: dict[str, str]
    around: list[_Element]
    start: int
    inside: int
    closing: int
    end: int
    children: list[_Element] = field(default_factory=list)


class Form:
    """The form of a page that was sent."""

    def __init__(self, html: str, sent: Sent, elements: list[_Element], form: _Element) -> None:
        self._html, self._sent, self._form = html, sent, form
        self._edits: dict[tuple[int, int], str] = {}
        self._controls = [
            each
            for each in elements
            if each.tag in ("input", "select", "textarea")
            and "name" in each.attributes
            and each.attributes.get("type") != "hidden"
            and (
                form in each.around or each.attributes.get("form", "") == form.attributes.get("id")
            )
        ]
        blamed = sent.mistake and sent.mistake.field
        self._wrong = next((c for c in self._controls if c.attributes["name"] == blamed), None)
        self.has_the_field = self._wrong is not None

    @classmethod
    def find(cls, html: str, sent: Sent) -> Form | None:
        """Return it, unless the page no longer has it."""
        elements = _elements(html)
        for form in elements:
            # A link can ask for a search too, although its form is a POST.
            is_search = form.attributes.get("role") == "search"
            method = form.attributes.get("method", "get").upper()
            if form.tag == "form" and (is_search or method == sent.method):
                buttons = (child.attributes.get("formaction") for child in form.children)
                for action in filter(None, (form.attributes.get("action"), *buttons)):
                    if sent.action in (action, action.partition("?")[0]):
                        return cls(html, sent, elements, form)
        return None

    def in_its_page(self) -> str:
        """Return the page, with the form filled and marked."""
        return self._edited(0, len(self._html))

    def alone(self) -> Markup:
        """Return only the form, or the menu that holds it."""
        outermost = [*self._form.around, self._form][0]
        return Markup(self._edited(outermost.start, outermost.end))

    def _edited(self, start: int, end: int) -> str:
        if self._sent.fields:  # it has none if it could not be read
            for control in self._controls:
                self._fill(control)
        self._set(self._form, {"data-typed": "yes"})  # updates leave it alone
        if self._sent.mistake:
            self._mark()
        parts = []
        for (begins, ends), text in sorted(self._edits.items()):
            if start <= begins <= end:
                parts += [self._html[start:begins], text]
                start = ends
        return "".join([*parts, self._html[start:end]])

    def _fill(self, control: _Element) -> None:
        typed = [value for name, value in self._sent.fields if name == control.attributes["name"]]
        if control.attributes.get("type") in _BOXES:
            is_ticked = control.attributes.get("value", "on") in typed
            self._set(control, {"checked": "" if is_ticked else None})
            if is_ticked and self._sent.mistake:
                self._reveal(control)
        elif typed and control.tag == "select":
            for option in control.children:
                is_chosen = option.attributes.get("value") in typed
                self._set(option, {"selected": "" if is_chosen else None})
        elif typed and control.tag == "textarea":
            # A browser drops the first line break of a text area.
            self._edits[control.inside, control.closing] = f"\n{exact(typed[0])}"
        elif typed:
            self._set(control, {"value": " ".join(typed)})

    def _mark(self) -> None:
        wrong, place = self._wrong, self._form.inside
        is_beside = wrong is not None and wrong.attributes.get("type") not in _BOXES
        if wrong:
            for control in self._controls:
                if "autofocus" in control.attributes:
                    self._set(control, {"autofocus": None})
            about = f"mistake {wrong.attributes.get('aria-describedby', '')}".strip()
            self._set(wrong, {"aria-invalid": "true", "aria-describedby": about, "autofocus": ""})
            place = wrong.end if is_beside else place
        self._reveal(wrong or self._form)
        message = TEMPLATES.get_template("mistake.html")
        self._edits[place, place] = message.render(mistake=self._sent.mistake, is_beside=is_beside)

    def _reveal(self, element: _Element) -> None:
        for each in element.around:
            if each.tag == "details":
                self._set(each, {"open": ""})

    def _set(self, element: _Element, changes: dict[str, str | None]) -> None:
        """Change attributes. None removes one."""
        wanted = element.attributes | changes
        element.attributes = {name: value for name, value in wanted.items() if value is not None}
        written = "".join(f' {name}="{exact(value)}"' for name, value in element.attributes.items())
        self._edits[element.start, element.inside] = f"<{element.tag}{written}>"


def _elements(html: str) -> list[_Element]:
    found: list[_Element] = []
    unclosed: list[_Element] = []
    for match in _TAG.finditer(html):
        is_closing, tag, rest = match.groups()
        if is_closing:
            closed = unclosed.pop()
            closed.closing, closed.end = match.span()
            continue
        attributes = {name: unescape(a or b) for name, a, b in _ATTRIBUTE.findall(rest)}
        start, end = match.span()
        found.append(element := _Element(tag, attributes, [*unclosed], start, end, end, end))
        if unclosed:
            unclosed[-1].children.append(element)
        if tag != "input":
            unclosed.append(element)
    return found
