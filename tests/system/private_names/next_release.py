"""Make a copy of an installed package in which one name is changed."""

import importlib.util
import re
from pathlib import Path
from typing import NamedTuple

import pytest


class Rename(NamedTuple):
    """A change to every source file of some packages."""

    packages: str  # Top-level packages or modules, separated by spaces. The first must contain the pattern.
    pattern: str  # A regular expression.
    replacement: str
    moves: tuple[tuple[str, str], ...] = ()  # Files to rename too, as in `("redis/crc.py", "redis/slots.py")`.

    def install(self, folder):
        """Write the changed packages into a folder, which must then come first on `PYTHONPATH`."""
        folder.mkdir(exist_ok=True)
        owner, *users = self.packages.split()
        assert self._install_package(owner, folder), (
            f"{owner} no longer contains {self.pattern!r}. Adapt leaselib to its new name, and then this entry."
        )
        for package in users:
            self._install_package(package, folder)
        for old, new in self.moves:
            _make_own_folder(folder, Path(old).parent)
            (folder / old).rename(folder / new)

    def _install_package(self, package, folder):
        """Link to the installed package, replace the files that change, and return how many do."""
        spec = importlib.util.find_spec(package)
        if spec is None:
            pytest.skip(f"{package} is not installed. To install it: pip install --group test-release")
        origin = Path(spec.origin)
        root = origin.parent if spec.submodule_search_locations else origin
        if not (folder / root.name).exists():  # An earlier change may have installed it.
            for path in (root, *root.parent.glob(f"{package}.libs")):  # An extension module loads libraries from there.
                (folder / path.name).symlink_to(path)
        changed_files = 0
        for source in root.rglob("*.py") if root.is_dir() else [root]:
            relative = source.relative_to(root.parent)
            content, count = re.subn(self.pattern.encode(), self.replacement.encode(), (folder / relative).read_bytes())
            if count:
                _make_own_folder(folder, relative.parent)
                (folder / relative).unlink()  # Writing through the link would change the installed file.
                (folder / relative).write_bytes(content)
                changed_files += 1
        return changed_files


def word(packages, name):
    """Return the change of an identifier, wherever it occurs as a whole word."""
    return Rename(packages, rf"\b{name}\b", f"{name}_renamed")


def _make_own_folder(folder, relative):
    """Turn each linked folder on a path into a real one that holds links. Unchanged files keep their bytecode."""
    for part in (*relative.parts, "__pycache__"):
        folder /= part
        if folder.is_symlink():
            installed = folder.resolve()
            folder.unlink()
            folder.mkdir()
            for child in installed.iterdir():
                (folder / child.name).symlink_to(child)
