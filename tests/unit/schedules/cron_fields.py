"""A Hypothesis strategy for the fields of cron expressions."""

from hypothesis import strategies as st


def field(low: int, high: int, names: tuple[str, ...] = ()) -> st.SearchStrategy[str]:
    """Generate a cron field in any accepted form, favouring `*` and its steps."""
    number = st.integers(low, high)
    span = st.tuples(number, number).filter(lambda ends: ends[0] != ends[1])
    rising = span.map(lambda ends: tuple(sorted(ends)))
    step = st.integers(1, high - low + 1)
    items = [
        number.map(str),
        span.map(lambda ends: f"{ends[0]}-{ends[1]}"),
        st.tuples(rising, step).map(lambda given: f"{given[0][0]}-{given[0][1]}/{given[1]}"),
        st.tuples(st.integers(low, high - 1), step).map(lambda given: f"{given[0]}/{given[1]}"),
        step.map(lambda every: f"*/{every}"),
    ]
    if names:
        items.append(st.sampled_from(names))
    some = st.lists(st.one_of(items), min_size=1, max_size=3).map(",".join)
    return st.one_of(st.just("*"), step.map(lambda every: f"*/{every}"), number.map(str), some)
