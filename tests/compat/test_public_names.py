"""Every public name of the first release still exists and accepts the same arguments.

Each line of `public_names.txt` has a name, followed by its positional parameters, a `*` and its keyword parameters.
Inherited members are listed only under the base class. Never remove a line. `test_released_api.py` covers later names.
"""

import inspect
import pkgutil
from pathlib import Path

import pytest

RELEASED = Path(__file__).with_name("public_names.txt").read_text("utf-8").splitlines()


@pytest.mark.parametrize("line", RELEASED, ids=lambda line: line.split()[0])
def test_released_name_accepts_its_arguments(line):
    before_star, _, after_star = line.partition("*")
    name, *positional = before_star.split()
    keywords = after_star.split()
    target = pkgutil.resolve_name(name)
    if positional or keywords:
        signature = inspect.signature(target)
        assert list(signature.parameters)[: len(positional)] == positional
        signature.bind(*positional, **dict.fromkeys(keywords))
