"""Read code blocks, tables, links and headings from the Markdown pages.

A `page` argument is either a file name in the manual or an absolute path.
"""

import functools
import itertools
import re

from markdown_it import MarkdownIt

from tests.support.programs import PROJECT_ROOT

MANUAL = PROJECT_ROOT / "leaselib" / "docs"
README = PROJECT_ROOT / "README.md"
CHANGELOG = PROJECT_ROOT / "CHANGELOG.md"
TESTS_README = PROJECT_ROOT / "tests" / "README.md"
API_PAGES = sorted(MANUAL.glob("api/*.md"))
PAGES = [README, CHANGELOG, TESTS_README, PROJECT_ROOT / "benchmarks" / "README.md", *sorted(MANUAL.rglob("*.md"))]


def read(page):
    return (MANUAL / page).read_text("utf-8")


@functools.cache
def _tokens(page):
    return MarkdownIt().enable("table").parse(read(page))


def block_languages(page):
    return {token.info for token in _tokens(page) if token.type == "fence"}


def code_blocks(page, language="python"):
    return [token.content for token in _tokens(page) if token.type == "fence" and token.info == language]


def example(page, containing, language="python"):
    """Return the page's only code block that contains the given text."""
    (block,) = (block for block in code_blocks(page, language) if containing in block)
    return block


def file_name(block):
    """Return the file name in a block's first line, such as `# shop/jobs.py`, or None."""
    match = re.match(r"# ([\w/]+\.py)\n", block)
    return match[1] if match else None


def code_spans(text):
    return re.findall(r"`([^`]+)`", re.sub(r"(?s)```.*?```", "", text))


def tables(page, first_column):
    """Return the tables whose first column has that title. Each maps the code spans in that column to their rows."""
    found = []
    for text in re.findall(r"(?:^\|.*\|\n)+", read(page), re.MULTILINE):
        header, _, *body = ([cell.strip() for cell in line[1:-1].split("|")] for line in text.splitlines())
        if header[0] == first_column:
            found.append({key: dict(zip(header, row, strict=True)) for row in body for key in code_spans(row[0])})
    return found


def table(page, first_column):
    (found,) = tables(page, first_column)
    return found


def links(page):
    """Return the targets of the page's links and images."""
    targets = []
    for token in _tokens(page):
        if token.type == "html_block":
            targets += re.findall(r'(?:href|src|srcset)="([^"]+)"', token.content)
        for child in token.children or []:
            targets += [child.attrs[name] for name in ("href", "src") if name in child.attrs]
    return targets


def anchors(page):
    """Return the anchors that GitHub generates for the page's headings."""
    headings = (text.content for tag, text in itertools.pairwise(_tokens(page)) if tag.type == "heading_open")
    return {anchor(heading) for heading in headings}


def anchor(heading):
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
