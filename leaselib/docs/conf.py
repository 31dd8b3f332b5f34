"""Build the manual as a site: `sphinx-build --fail-on-warning leaselib/docs build/manual`.

The pages are plain Markdown that also reads well in the repository. The functions below adapt them for Sphinx.
"""

import re
from pathlib import Path

from sphinx.application import Sphinx
from sphinx.util import logging

from leaselib import __version__

MANUAL = Path(__file__).resolve().parent
REPOSITORY = MANUAL.parents[1]

project = "leaselib"
release = __version__
extensions = ["myst_parser"]
myst_heading_anchors = 4
nitpicky = True

html_theme = "furo"
html_title = f"leaselib {release}"
html_copy_source = False
html_show_copyright = False
html_use_index = False

RELATIVE_LINK = re.compile(r"\[([^][]+)\]\((\.\./[^)#]+)(?:#[^)]*)?\)")
PICTURE = re.compile(r'<picture>.*?srcset="(.*?)".*?src="(.*?)" alt="(.*?)">\s*</picture>', re.DOTALL)


def toctree(pages: list[str], caption: str = "") -> str:
    return "\n".join(["\n```{toctree}", ":hidden:", f":caption: {caption}" if caption else "", "", *pages, "```\n"])


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    """Derive the sidebar from the lists in index.md and the table in api.md."""
    if page == "index":
        for section in source[0].split("\n## ")[1:]:
            caption = section.partition("\n")[0]
            source[0] += toctree(re.findall(r"^(?:-|\d\.) \[.*?\]\(([\w-]+)\.md\)", section, re.MULTILINE), caption)
    elif page == "api":
        source[0] += toctree(re.findall(r"^\| \[.*?\]\((api/[\w-]+)\.md\)", source[0], re.MULTILINE))


def name_repository_files(_app: Sphinx, page: str, source: list[str]) -> None:
    """Replace each link to a file outside the manual, which the site lacks, with the file's path."""

    def replace(link: re.Match[str]) -> str:
        text = link[1]
        target = ((MANUAL / page).parent / link[2]).resolve()
        if target.is_relative_to(MANUAL):
            return link[0]
        if not target.exists():
            logging.getLogger(__name__).warning("broken link: %s", link[2], location=page)
            return text
        path = target.relative_to(REPOSITORY).as_posix()
        if path.endswith(text.strip("`")):
            return f"`{path}`"
        return f"{text} (`{path}`)"

    source[0] = RELATIVE_LINK.sub(replace, source[0])


def convert_pictures(_app: Sphinx, _page: str, source: list[str]) -> None:
    """Turn each `<picture>` into two images, of which the theme shows the light or the dark one."""
    light = "```{image} \\2\n:alt: \\3\n:class: only-light\n```"
    dark = "```{image} \\1\n:alt: \\3\n:class: only-dark\n```"
    source[0] = PICTURE.sub(f"{light}\n{dark}", source[0])


def setup(app: Sphinx) -> None:
    for adapt in (add_navigation, name_repository_files, convert_pictures):
        app.connect("source-read", adapt)
