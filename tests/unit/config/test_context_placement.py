"""Which parameter of a handler receives the run context."""

from leaselib._jobs.config.context_placement import Placement, asks_for_context, has_required_parameters, place_among


def test_builtin_without_a_signature_gets_no_context():
    assert place_among(dict, 1, ()) == Placement()
    assert not asks_for_context(dict)
    assert not has_required_parameters(dict)


def test_parameter_that_the_job_fills_gets_no_context():
    assert place_among(lambda context: None, 0, ["context"]) == Placement()


def test_variadic_parameter_gets_no_context_whatever_its_name():
    assert place_among(lambda **context: None, 0, ["shop"]) == Placement()
