"""Give Python 3.14 approximations of the names that 3.15 has added. Importing this module installs them."""

import builtins
import sys
from typing import Union


class frozendict(dict):
    """Unlike the real class, this is a `dict`, because 3.14's `json` accepts no other mapping."""

    def __hash__(self):
        return hash(frozenset(self.items()))

    def __reduce__(self):
        return type(self), (dict(self),)

    def __or__(self, other):
        return frozendict({**self, **other})

    __ior__ = __or__

    def _refuse(self, *arguments, **options):
        raise TypeError("A frozendict cannot be changed.")

    __setitem__ = __delitem__ = clear = pop = popitem = setdefault = update = _refuse


class sentinel:
    def __init__(self, name, /, *, repr=None):
        self.__name__, self._repr = name, repr or name
        self.__module__ = sys._getframemodulename(1)

    def __repr__(self):
        return self._repr

    def __reduce__(self):
        return self.__name__  # A copy is the object itself.

    def __or__(self, other):
        return Union[self, other]  # noqa: UP007

    __ror__ = __or__


if sys.version_info < (3, 15):  # noqa: UP036
    builtins.frozendict, builtins.sentinel = frozendict, sentinel
    sys.get_lazy_imports, sys.set_lazy_imports = lambda: "normal", lambda mode: None
    sys.lazy_modules = set()
