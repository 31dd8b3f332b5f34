"""Names that a package imports on first use."""

from collections.abc import Callable, Mapping
from importlib import import_module

from leaselib._util.eager_imports import eager_imports
from leaselib._util.fork_lock import without_forks


def lazy_exports(package: str, modules: Mapping[str, str]) -> Callable[[str], object]:
    """Return the `__getattr__` function for a package.

    Import the same names under `if TYPE_CHECKING`, where type checkers and PyInstaller find them. Assign the function
    in the `else` branch, because a visible `__getattr__` makes type checkers accept misspelled names.

    Args:
        package: The package's name.
        modules: The module that defines each name. If such a module is directly inside the package, the returned
            function also imports it on access, as in `package.module`.
    """

    def get_attribute(name: str) -> object:
        if name in modules:
            with without_forks(), eager_imports():
                return getattr(import_module(modules[name]), name)
        if f"{package}.{name}" in modules.values():
            with without_forks(), eager_imports():
                return import_module(f"{package}.{name}")
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return get_attribute
