"""Makes text from elsewhere safe to print in a terminal.

Error messages and payloads can contain whatever a stranger has sent. An escape sequence in them
could move the cursor, change what was printed before, or set the title of the window.
"""

import shlex
import unicodedata
from typing import Final

# Unicode categories: control characters, format characters, which can reorder or hide text,
# surrogates, and separators of lines and paragraphs. Joiners are format characters too, but
# harmless, and Arabic, Indic scripts and emoji need them.
_UNSAFE: Final = frozenset({"Cc", "Cf", "Cs", "Zl", "Zp"})
_JOINERS: Final = frozenset("\u200c\u200d")


def is_visible(character: str) -> bool:
    """Whether a character only appears in the terminal and has no other effect."""
    return unicodedata.category(character) not in _UNSAFE or character in _JOINERS


def visible(text: str, *, keep: str = "") -> str:
    r"""Return text in which unsafe characters are escaped as in Python, for example ``\x1b``.

    :param keep: unsafe characters to leave as they are, such as a newline.
    """
    rest = text
    for character in keep:
        rest = rest.replace(character, "")
    if rest.isprintable():
        return text
    return "".join(
        c if is_visible(c) or c in keep else c.encode("unicode_escape").decode("ascii")
        for c in text
    )


def shell_word(text: str) -> str:
    """Quote any text, so that it can be pasted into a shell as one argument."""
    if text.isprintable() and "\\" not in text:
        return shlex.quote(text)
    # Backslashes too, because fish reads them as escapes even within single quotes.
    escaped = "".join(rf"\x{byte:02x}" for byte in text.encode())
    return f"$'{escaped}'"
