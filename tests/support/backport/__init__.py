"""Convert a copy of the project so that it runs on Python 3.14: `python -m tests.support.backport FOLDER`.

conda-forge has Python 3.15 only for Linux, with the GIL, and without a shared library. So the release checks for
Windows, free threading, mod_wsgi and PyInstaller run a converted copy on 3.14. The conversion changes three things:

- A lazy import runs at once, and its `ImportError` is ignored. The module may be optional, or for another platform.
- Unpacking in a comprehension becomes a further loop.
- A module that uses a new name, such as `frozendict`, first imports `substitutes`.

If a check fails because the source uses something else that 3.14 lacks, add that here, and leave the source as it is.
"""

import ast
import shutil
from pathlib import Path

SUBSTITUTED_NAMES = {"frozendict", "sentinel", "lazy_modules", "get_lazy_imports", "set_lazy_imports"}
SUBSTITUTES_MODULE = "_substitutes"
"""The name of `substitutes` in the copy. It is inside the package, so that every installation includes it."""


def convert_project(folder):
    """Convert the package and the tests in place."""
    for path in (*folder.glob("leaselib/**/*.py"), *folder.glob("tests/**/*.py")):
        if path.parent.name != "backport":
            path.write_text(convert(path.read_text()))
    shutil.copy(Path(__file__).with_name("substitutes.py"), folder / "leaselib" / f"{SUBSTITUTES_MODULE}.py")


def convert(source):
    """Return a module's source for Python 3.14. If it needs no change, it keeps its comments and line numbers."""
    converter = _Converter()
    module = converter.visit(ast.parse(source))
    if converter.needs_substitutes:
        position = 0 if ast.get_docstring(module) is None else 1
        module.body[position:position] = ast.parse(f"from leaselib import {SUBSTITUTES_MODULE}").body
    elif not converter.has_new_syntax:
        return source
    return ast.unparse(module) + "\n"


class _Converter(ast.NodeTransformer):
    has_new_syntax = False
    needs_substitutes = False

    def visit_Name(self, node):
        self.needs_substitutes |= node.id in SUBSTITUTED_NAMES
        return node

    def visit_Attribute(self, node):
        self.needs_substitutes |= node.attr in SUBSTITUTED_NAMES
        return self.generic_visit(node)

    def visit_Import(self, node):
        if not node.is_lazy:
            return node
        self.has_new_syntax, node.is_lazy = True, 0
        return ast.parse(f"try: {ast.unparse(node)}\nexcept ImportError: pass").body

    visit_ImportFrom = visit_Import

    def visit_ListComp(self, node):
        self.generic_visit(node)
        if isinstance(node.elt, ast.Starred):
            node.elt = self._add_loop(node, "_unpacked", node.elt.value)
        return node

    visit_SetComp = visit_GeneratorExp = visit_ListComp

    def visit_DictComp(self, node):
        self.generic_visit(node)
        if node.value is None:  # `key` is then the mapping that is unpacked.
            items = _expression(f"dict({ast.unparse(node.key)}).items()")
            node.key, node.value = self._add_loop(node, "_unpacked_key, _unpacked_value", items).elts
        return node

    def _add_loop(self, comprehension, variables, iterable):
        """Add an innermost loop to a comprehension, and return the expression of its variables."""
        self.has_new_syntax = True
        target = _expression(variables)
        comprehension.generators.append(ast.comprehension(target, iterable, ifs=[], is_async=0))
        return target


def _expression(source):
    return ast.parse(source, mode="eval").body
