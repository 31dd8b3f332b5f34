"""Whether a function results from running another's definition again."""

from functools import partial

from leaselib._jobs.config.callables import is_defined_anew


def define_sync(namespace):
    exec("def sync(): pass", namespace)
    return namespace["sync"]


def test_only_a_function_of_the_same_module_is_defined_anew():
    notebook = {}
    first, second = define_sync(notebook), define_sync(notebook)
    assert is_defined_anew(second, first)
    assert not is_defined_anew(second, define_sync({}))
    assert not is_defined_anew(second, partial(first))
