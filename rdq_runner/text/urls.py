"""Cuts the URLs in a text that leaves the process without passing the database."""

import re
from typing import Final

# As rdq._without_paths(). The secret of a webhook is often its path.
_URL: Final = re.compile(r"""(://)(?:[^/?#\s]*@)?([^/?#\s'"]*)(?:([/?#])\S*[^\s'",)])?""")
# urllib3 names a path without its host, in its errors and when it logs a retry.
_URLLIB3_PATH: Final = re.compile(r"""(url: /|url='/|url=/|\)': /)\S+""")


def without_paths(text: str) -> str:
    """Return a text whose URLs have only their scheme and host."""
    return _URLLIB3_PATH.sub(r"\1", _URL.sub(r"\1\2\3", text))
