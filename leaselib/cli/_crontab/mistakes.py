"""Recognize crontab lines that are valid, but were probably meant differently or have no effect here."""

import os
import re
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from leaselib.cli._crontab.syntax import DEFAULT_SHELL, USER_NAME, JobLine, Variable, split_input
from leaselib.cli._crontab.user import can_enter, environment, native, user_id

_SHELL_WORDS = re.compile(
    r"[.:({\[]|\[\[|case|cd|command|echo|eval|exec|exit|export|false|for|if|kill|printf|read|set|source|test|time|trap|"
    r"true|ulimit|umask|unset|until|while"
)
"""The words that a shell runs although they need not be programs in PATH."""
_LITERAL_TEXT = re.compile(
    r"\\."  # An escaped character: \&
    r"|'[^']*'"  # Single quotes: 'a&b'
    r'|"(?:\\.|[^"\\])*"'  # Double quotes: "a&b"
    r"|\$\(\(.*?(?:\)\)|$)"  # Arithmetic: $((n & 1))
    r"|(?<!\S)#.*"  # A comment, which begins a word.
)
"""The parts of a command in which an & starts no process."""
_BACKGROUND = re.compile(
    r"(?<![&<>|])&(?![&>])"  # An & that is no part of &&, <&, >&, |& or &>,
    r"(?!.*\bwait\b)"  # with no `wait` after it.
)
"""Matches `backup &`, but neither `backup 2>&1` nor `backup & wait`."""
_OPERATOR_AT_END = re.compile(r"(?:(?<![<>])[<>]+&?|(?<!\|)\|+|&&)(?=\s*$)")
"""Matches the end of `backup >>` and of `backup |`."""
_DATE_TEST = re.compile(
    r"(?:^|[;&])\s*"  # At the start of a command,
    r"(?:[\w/]*/)?(?:\[|test\s)"  # `[` or `test`, perhaps with a directory,
    r"[^;&|]*(?:\$\(|`)\s*"  # contains a command substitution
    r"(?:[\w/]*/)?date\b"  # that calls `date`.
    r"[^;&|]*&&"  # The next command depends on the test,
    r"(?!.*\|\|)"  # and no || handles a false result.
)
"""Matches `[ $(date +%u) = 1 ] && report`."""
_UNEXPANDED_VALUE = re.compile(r"(?:^|:)(?:~/|\$[{(A-Z])")  # Matches `~/bin` and `/opt/bin:$PATH`.
_TRAILING_COMMENT = re.compile(r"\s#")  # Matches `30 # seconds`.
_ESCAPED_CHARACTER = re.compile(r"\\.")  # Matches `\%`.
_HOME_VARIABLE = re.compile(r"\$\{?HOME\b")  # Matches `$HOME` and `${HOME}`.
_START_OF_COMMAND = re.compile(r"[\w/.~$({\[\"']")  # Matches `backup` and `./run`, but neither `-v` nor `>log`.


def variable_warnings(variable: Variable) -> Iterator[str]:
    """Yield a message for each problem with a variable."""
    name, value = variable
    if name == "MAILTO" and value:
        yield "MAILTO has no effect, because leaselib sends no mail. Use the log, the dashboard or a ping option."
    if name == "RANDOM_DELAY":
        yield "RANDOM_DELAY has no effect. Use the jitter option."
    if name == "HOME" and value and not can_enter(native(value)):
        yield "HOME is not a directory that this user can enter on this machine, so the commands below cannot start."
    if name == "SHELL" and value and shutil.which(native(value)) is None:
        yield "SHELL is not a program on this machine, so the commands below cannot start. It takes no arguments."
    if _UNEXPANDED_VALUE.search(value):
        yield f"Variables are not expanded in a crontab, so {name} keeps its $ or ~. Write the value out."
    if _TRAILING_COMMENT.search(value):
        yield f"The # and the text after it are part of the value of {name}. Put comments on their own lines."


def command_warnings(job: JobLine, variables: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each problem with a command as it is written."""
    command, _ = split_input(job.text)
    if "%" in _ESCAPED_CHARACTER.sub("", job.text):
        yield r"The command ends at the first %, and the rest is its input. For a literal percent sign, write \%."
    if _DATE_TEST.search(command):
        yield (
            "The run fails whenever this test of the date is false, and a later repair would repeat the command. Write "
            "`if TEST; then COMMAND; fi`, or use a schedule such as `0 9 * * mon#1` or `0 9 L * *`."
        )
    if "TZ" in variables and not variables.get("CRON_TZ"):
        yield "TZ applies only to the command. To set the schedule's time zone, use CRON_TZ."
    if os.name == "posix":
        env = environment({name: variables[name] for name in ("PATH", "HOME") if name in variables})
        yield from _unfinished_command_warnings(command)
        yield from _background_warnings(command, variables.get("SHELL") or DEFAULT_SHELL)
        if job.user is None:
            yield from _user_column_warnings(command, env.get("PATH"))
        if not env.get("HOME") and _HOME_VARIABLE.search(command):
            yield "$HOME is empty, because neither the environment nor the password file has it. Set HOME in the file."


def _unfinished_command_warnings(command: str) -> Iterator[str]:
    code = _LITERAL_TEXT.sub(lambda literal: "" if literal[0].startswith("#") else "_", command)
    if operator := _OPERATOR_AT_END.search(code):
        yield (
            f"The command ends in {operator[0]}, so the shell will refuse it as a syntax error. Add the file or the "
            "command that should follow, on the same line."
        )


def _background_warnings(command: str, shell: str) -> Iterator[str]:
    code = _LITERAL_TEXT.sub("_", command)
    if _BACKGROUND.search(code):
        yield (
            "& starts a background process, whose failure does not fail the run. Remove the &, or put it in quotes if "
            "it is part of a URL."
        )
    if "&>" in code and Path(os.path.realpath(shutil.which(native(shell)) or "")).name == "dash":
        yield (
            "This shell reads &> as & and >, so a failure of the command does not fail the run. Write `> FILE 2>&1`, "
            "or `>> FILE 2>&1` to append, or set SHELL=/bin/bash."
        )


def _user_column_warnings(command: str, path: str | None) -> Iterator[str]:
    def is_command(word: str) -> bool:
        return bool(_SHELL_WORDS.fullmatch(word) or shutil.which(native(word), path=path))

    first, second, *_ = *command.split(), "", ""
    if not USER_NAME.fullmatch(first) or not _START_OF_COMMAND.match(second):
        return
    advice = "If it is the user column of a system crontab, pass --system."
    if not is_command(first):
        yield f"This machine has no program named {first!r} in PATH. {advice}"
    elif user_id(first) is not None and not Path(second).suffix and is_command(second):
        # The suffix test prevents a warning about `node /srv/job.js` on a machine that also has a user named `node`.
        yield f"{first!r} is both a program and a user on this machine. {advice}"
