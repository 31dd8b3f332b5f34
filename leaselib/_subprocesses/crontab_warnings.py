"""Recognize crontab lines that are valid, but were probably meant differently or have no effect here."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Iterator, Mapping

from leaselib._subprocesses.crontab_syntax import Variable, split_input

_TYPOGRAPHIC = re.compile("[\xa0\u200b\u202f\u2018\u2019\u201c\u201d\u201e]|(?<= )[\u2013\u2014\u2212](?=\\w)")


def variable_warnings(variable: Variable) -> Iterator[str]:
    """Yield a message for each problem with a variable."""
    name, value = variable
    if name == "MAILTO" and value:
        yield "MAILTO has no effect, because leaselib sends no mail. Use the log, the dashboard or a ping option."
    if name == "RANDOM_DELAY":
        yield "RANDOM_DELAY has no effect. Use the jitter option."
    if re.search(r"(?:^|:)(?:~/|\$[{(A-Z])", value):
        yield f"Variables are not expanded in a crontab, so {name} keeps its $ or ~. Write the value out."
    if re.search(r"\s#", value):
        yield f"The # and the text after it are part of the value of {name}. Put comments on their own lines."
    yield from _typography_warnings(value)


def command_warnings(text: str, variables: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each problem with a command as it is written."""
    command, input_text = split_input(text)
    if input_text and (re.search(r"""\+["']?$""", command) or _has_open_quote(command)):
        yield r"The command ends at the first %, and the rest is its input. For a literal percent sign, write \%."
    if "TZ" in variables and not variables.get("CRON_TZ"):
        yield "TZ applies only to the command. To set the schedule's time zone, use CRON_TZ."
    first_word, *other_words = command.split()
    may_precede_command = bool(other_words) and not other_words[0].startswith("-")
    if may_precede_command and _is_user(first_word) and shutil.which(first_word, path=variables.get("PATH")) is None:
        yield (
            f"This machine has a user named {first_word!r}, but no such program. Install the program or, if this is "
            "the user column of a system crontab, remove it."
        )
    yield from _typography_warnings(text)


def _has_open_quote(command: str) -> bool:
    try:
        shlex.split(command)
    except ValueError:
        return True
    return False


def _typography_warnings(text: str) -> Iterator[str]:
    if match := _TYPOGRAPHIC.search(text):
        yield f"The shell does not treat the character {match[0]!a} as a space, quote or hyphen. Retype it if needed."


def _is_user(word: str) -> bool:
    home = f"~{word}"
    return os.name == "posix" and "/" not in word and os.path.expanduser(home) != home  # noqa: PTH111
