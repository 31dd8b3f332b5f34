"""Handlers whose errors hold a lone surrogate, as Python decodes a file name that is not valid UTF-8."""

NAME = "caf\udce9"
ESCAPED_NAME = r"caf\udce9"


def in_message():
    raise ValueError(NAME)


def in_cause():
    raise ValueError("cannot import") from OSError(NAME)


def in_module():
    raise type("StockError", (Exception,), {"__module__": NAME})


def in_path():
    exec(compile("1 / 0", f"{NAME}.py", "exec"))


FAILING_HANDLERS = [in_message, in_cause, in_module, in_path]
