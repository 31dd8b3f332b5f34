"""The syntax of single lines in a crontab file, as in crontab(5).

Messages should quote only short fragments of a line, because a command or a variable's value may contain passwords.
"""

import json
import re
import shlex
from typing import NamedTuple

from leaselib.errors import ConfigurationError

_INVISIBLE = "\ufeff\u200b\u200e\u200f\u2060"
_VARIABLE = re.compile(r"""(?P<quote>["']?)(?P<name>[^\W\d][\w.-]*)(?P=quote)\s*=\s*(?P<value>.*)""")
_OPTIONS = re.compile(r"#\s*leaselib\s*(?::|\s(?=\w+\s*=))(?P<options>.*)", re.IGNORECASE)
_DISABLED_JOB = re.compile(r"#[#\s]*(?:@[a-z]+|[\d*][\d*,/-]*(?:\s+[\d*?][\w*,/-]*){2}\s+\S+\s+\S+)\s+\S.*")
"""Matches a comment with a schedule and a command, such as `# 0 6 * * * backup.sh` or `# @daily backup.sh`."""
_TIME_FIELD = re.compile(r"[\d*?][\d*,/#L-]*|(?:(?:sun|mon|tue|wed|thu|fri|sat)(?:[,-]|[#/]\d)?)+", re.IGNORECASE)
"""Matches a word that looks like a field of a schedule, such as `*/5`, `2030` or `mon-fri`."""
_STRAIGHT_QUOTES = str.maketrans("\u201c\u201d\u201e\u2018\u2019", '"""\'\'')
MAX_LINE_LENGTH = 16 * 1024
DEFAULT_SHELL = "/bin/sh"
USER_NAME = re.compile(r"[^\W\d][\w.@-]{0,31}")
_EXAMPLE = "as in `0 6 * * * backup.sh`"


class Variable(NamedTuple):
    """A line such as `PATH=/usr/bin`."""

    name: str
    value: str


class Options(NamedTuple):
    """A comment such as `# leaselib: name=backup`."""

    values: dict[str, str]


class DisabledJob(NamedTuple):
    """A job that is commented out."""


class JobLine(NamedTuple):
    """A schedule, a command as written, including any `%`, and the user column of a system crontab."""

    expression: str
    text: str
    user: str | None = None


def split_lines(data: bytes) -> list[str]:
    """Decode a file, whichever editor saved it. Bytes that are not UTF-8 become lone surrogates."""
    encoding = json.detect_encoding(data)
    try:
        text = data.decode(encoding, "surrogateescape")
    except UnicodeError:
        raise ConfigurationError(f"The file begins like {encoding}, but is not valid. Save it as UTF-8.") from None
    # str.splitlines() would also split at characters that editors do not count as line breaks.
    return [line.strip().strip(_INVISIBLE).strip() for line in re.split(r"\r\r\n|\r\n|\r|\n", text)]


def parse_line(line: str, *, system: bool) -> Variable | Options | DisabledJob | JobLine | None:
    """Parse a stripped line. Return None if it is empty or an ordinary comment, or raise ConfigurationError."""
    if len(line) > MAX_LINE_LENGTH:
        raise ConfigurationError(
            f"This line has {len(line):,} characters, but the limit is {MAX_LINE_LENGTH:,}. Shorten it, or move a long "
            "command or value to a script."
        )
    options = _OPTIONS.fullmatch(line)
    if not options and line[:1] in ("", "#"):
        return DisabledJob() if _DISABLED_JOB.fullmatch(line) else None
    if re.search("[\0\ud800-\udfff]", line):
        raise ConfigurationError("This line is not UTF-8 text. Save the file as UTF-8.")
    if options:
        return Options(_parse_options(options["options"]))
    if variable := _VARIABLE.fullmatch(line):
        return Variable(variable["name"], _unquote(variable["value"]))
    if re.match(r"export\s", line):
        raise ConfigurationError("A crontab is not a shell script. Remove `export` and write NAME=value.")
    return _parse_job(line, system=system)


def _unquote(value: str) -> str:
    is_quoted = len(value) >= 2 and value[0] in "\"'" and value[-1] == value[0]
    return value[1:-1] if is_quoted else value


def _parse_options(text: str) -> dict[str, str]:
    lexer = shlex.shlex(text.translate(_STRAIGHT_QUOTES), posix=True)
    lexer.whitespace_split = True
    lexer.whitespace += "\xa0"
    lexer.commenters = ""
    try:
        words = [word.rstrip(",;") for word in lexer]
    except ValueError:
        raise ConfigurationError("A quote or backslash in these options is not closed.") from None
    values: dict[str, str] = {}
    for word in filter(None, words):
        key, _, value = word.partition("=")
        key = key.lower().replace("-", "_")
        if not key or not value:
            raise ConfigurationError(
                "Write each option as key=value without spaces, or put the value in quotes, as in "
                '`# leaselib: name="nightly backup" max_runtime=2h`.'
            )
        if key in values:
            raise ConfigurationError(f"The option {key!r:.50} is given twice. Remove one.")
        values[key] = value
    return values


def _parse_job(line: str, *, system: bool) -> JobLine:
    if not re.match(r"[\d*@~]", line):
        start = re.split(r"(?<=.)[\s:=]", line, maxsplit=1)[0]
        raise ConfigurationError(
            f"Expected a job ({_EXAMPLE}), NAME=value or a comment that starts with #, but the line starts with "
            f"{start!a:.30}."
        )
    field_count = 1 if line.startswith("@") else 5
    words = line.split(maxsplit=field_count)
    fields, text = words[:field_count], "".join(words[field_count:])
    if fields[0].lower() == "@reboot":
        raise ConfigurationError(
            "@reboot is not supported, because jobs are shared by all machines. Run the command from the machine's "
            "service manager, or give it a schedule and `# leaselib: run_on_start=true`."
        )
    user = None
    if system:
        user, text = _split_user(text)
    if not split_input(text)[0] or text.startswith("#"):
        raise ConfigurationError(f"Expected five time fields or a word such as @daily, and then a command, {_EXAMPLE}.")
    if any("~" in field for field in fields[:-1]):  # If a field is missing, the last one may be a command: `~/bin/x`.
        raise ConfigurationError("Random times (~) are not supported, because all machines must agree. Choose a time.")
    _check_command(text)
    return JobLine(" ".join(fields), text, user)


def _split_user(text: str) -> tuple[str, str]:
    words = text.split(maxsplit=1)
    if len(words) < 2 or not USER_NAME.fullmatch(words[0]):
        raise ConfigurationError(
            "With --system, a job has a schedule, a user and a command, as in `0 6 * * * root backup.sh`. Leave out "
            "--system if the file has no user column."
        )
    return words[0], words[1]


def _check_command(text: str) -> None:
    first_word = text.split(maxsplit=1)[0]
    if _TIME_FIELD.fullmatch(first_word):
        raise ConfigurationError(
            f"The command starts with {first_word!r:.30}, which looks like another time field. A crontab has five "
            "fields, without seconds or years, and a field contains no spaces."
        )
    if first_word in ("root", "www-data", "nobody"):
        raise ConfigurationError(f"{first_word!r} looks like the user column of a system crontab. Pass --system.")
    if (len(text) - len(text.rstrip("\\"))) % 2:
        raise ConfigurationError("A crontab line cannot be continued with a backslash. Put the command on one line.")
    if _OPTIONS.search(text):
        raise ConfigurationError("Move the `# leaselib:` comment to a line of its own, above the job.")


def split_input(text: str) -> tuple[str, str]:
    r"""Return a command and its standard input. `%` ends the command or a line of the input, and `\%` is literal."""

    def replace(match: re.Match[str]) -> str:
        return {"%": "\n", r"\%": "%"}.get(match[0], match[0])

    command, _, input_text = re.sub(r"\\.|%", replace, text).partition("\n")
    if input_text and not input_text.endswith("\n"):
        input_text += "\n"
    return command, input_text
