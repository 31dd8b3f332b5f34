"""Build the manual as a site: `sphinx-build --fail-on-warning leaselib/docs build/manual`.

The pages are plain Markdown that also reads well in the repository. The functions below adapt them for Sphinx.
"""

import os
import re
from pathlib import Path

from docutils import nodes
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
smartquotes = False  # It would turn the hyphens of a flag into a dash.

html_theme = "furo"
html_title = f"leaselib {release}"
html_copy_source = False
html_show_copyright = False
html_use_index = False
html_static_path = ["site/manual.css"]
html_css_files = ["manual.css"]
html_search_scorer = str(MANUAL / "site" / "scorer.js")

# Sphinx reads only files in the manual, so each of these has a placeholder page there.
INCLUDED_FILES = {
    "site/benchmarks": REPOSITORY / "benchmarks" / "README.md",
    "site/changelog": REPOSITORY / "CHANGELOG.md",
    "site/tests": REPOSITORY / "tests" / "README.md",
}
PLACEHOLDERS = {file: MANUAL / f"{page}.md" for page, file in INCLUDED_FILES.items()}

RELATIVE_LINK = re.compile(r"(!?)\[([^][]+)\]\(([\w./-]+)(#[^)]*)?\)")
LISTED_FILE = re.compile(r"^- \[`(.+)`\]\(\1\): (.+)$", re.MULTILINE)
PICTURE = re.compile(r'<picture>.*?srcset="(.*?)".*?src="(.*?)" alt="(.*?)">\s*</picture>', re.DOTALL)


def toctree(pages: list[str], caption: str = "") -> str:
    return "\n".join(["\n```{toctree}", ":hidden:", f":caption: {caption}" if caption else "", "", *pages, "```\n"])


def add_navigation(_app: Sphinx, page: str, source: list[str]) -> None:
    """Derive the sidebar from the lists in index.md and the table in api.md."""
    if page == "index":
        for section in source[0].split("\n## ")[1:]:
            caption = section.partition("\n")[0]
            source[0] += toctree(re.findall(r"^(?:-|\d\.) \[.*?\]\(([\w/-]+)\.md\)", section, re.MULTILINE), caption)
    elif page == "api":
        source[0] += toctree(re.findall(r"^\| \[.*?\]\((api/[\w-]+)\.md\)", source[0], re.MULTILINE))


def include_file(app: Sphinx, page: str, source: list[str]) -> None:
    """Replace a placeholder page with the file that it stands for."""
    if file := INCLUDED_FILES.get(page):
        app.env.note_dependency(str(file))
        source[0] = file.read_text("utf-8")


def show_example_code(_app: Sphinx, page: str, source: list[str]) -> None:
    """Replace an example project's list of files with their contents."""

    def replace(item: re.Match[str]) -> str:
        file, description = item.groups()
        language = "python" if file.endswith(".py") else "text"
        return f"### {file}\n\n{description}:\n\n```{{literalinclude}} {file}\n:language: {language}\n```\n"

    if page.startswith("examples/"):
        source[0] = LISTED_FILE.sub(replace, source[0])


def resolve_links(_app: Sphinx, page: str, source: list[str]) -> None:
    """Point each link at its target's place on the site. If the site lacks that file, show its path instead."""
    folder = INCLUDED_FILES.get(page, MANUAL / page).parent

    def replace(link: re.Match[str]) -> str:
        image_mark, text, destination, anchor = link.groups("")
        target = (folder / destination).resolve()
        if not target.exists():
            logging.getLogger(__name__).warning("broken link: %s", destination, location=page)
            return text
        target = PLACEHOLDERS.get(target, target)
        if image_mark or (target.is_relative_to(MANUAL) and target.is_file()):
            relative = Path(os.path.relpath(target, (MANUAL / page).parent))
            return f"{image_mark}[{text}]({relative.as_posix()}{anchor})"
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


def label_cells(_app: Sphinx, document: nodes.document, _page: str) -> None:
    """Repeat each table's column titles in its cells, so that manual.css can stack them on a phone."""
    for table in document.findall(nodes.table):
        titles, *rows = table.findall(nodes.row)
        for row in rows:
            for title, cell in zip(titles, row, strict=True):
                if title.astext() and cell.astext():
                    cell[0].insert(0, nodes.inline(text=f"{title.astext()}: ", classes=["column-title"]))


def setup(app: Sphinx) -> None:
    for adapt in (include_file, show_example_code, resolve_links, add_navigation, convert_pictures):
        app.connect("source-read", adapt)
    app.connect("doctree-resolved", label_cells)
