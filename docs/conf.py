"""How Sphinx builds the site from these pages. The navigation is in index.md."""

import logging
from importlib import metadata
from typing import ClassVar

from docutils import nodes
from pygments.lexer import inherit
from pygments.lexers.sql import PsqlRegexLexer
from pygments.token import Punctuation
from sphinx.application import Sphinx

logging.getLogger("alembic").setLevel(logging.WARNING)  # it logs when autodoc imports it

project = "rdq"
release = metadata.version("rdq-runner")

extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_enable_extensions = ["html_image"]  # for pictures that follow the theme, by their class
myst_heading_anchors = 4

# Docstrings write names of Python in single backticks.
default_role = "py:obj"
add_module_names = False
autodoc_member_order = "bysource"
python_maximum_signature_line_length = 90

html_theme = "furo"
pygments_dark_style = "github-dark"
html_title = f"rdq {release}"
html_static_path = ["assets/site.css"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
html_show_sphinx = False
html_use_index = False


class Psql(PsqlRegexLexer):
    """SQL as the pages show it: with psql's own commands, and … for what is left out."""

    name = "SQL"
    tokens: ClassVar = {"root": [("…", Punctuation), inherit]}


def one_signature(_: Sphinx, domain: str, kind: str, description: nodes.Element) -> None:
    """Show an overloaded function once: its last overload is the most general one."""
    *others, signature, _ = description.parent.children
    for other in others:
        signature["ids"] += other["ids"]
        description.parent.remove(other)


def setup(app: Sphinx) -> None:
    """Register what the pages need. Sphinx calls this."""
    app.add_lexer("sql", Psql)
    app.connect("object-description-transform", one_signature)
