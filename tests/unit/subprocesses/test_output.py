"""Output is logged completely and in bounded memory, however it is split into chunks."""

import logging
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from leaselib._system.subprocesses.output import ERROR_TAIL_BYTES, MAX_LINE_LENGTH, OutputLog, Tail
from leaselib._util.masking import SEARCHED_LENGTH


def logged_messages():
    """Return a log below the enabled level, and the list that receives its tail."""
    messages = []
    owner = SimpleNamespace(add_to_log_tail=lambda line: messages.append(line.message.removeprefix("job: ")))
    return OutputLog(owner, "job", logging.NOTSET, "utf-8"), messages


@pytest.mark.slow
@settings(derandomize=True)
@given(st.lists(st.text("aé🎉 %", min_size=1)), st.sampled_from(["\n", "\r\n"]), st.integers(1, 9))
def test_chunk_boundaries_do_not_matter(lines, newline, size):
    log, messages = logged_messages()
    data = newline.join(lines).encode()
    for start in range(0, len(data), size):
        log.write(data[start : start + size])
    log.close()
    assert messages == lines


def test_spaces_and_joiners_of_other_languages_are_not_escaped():
    line = "1\u202f000\xa0€ 完了\u3000済み می\u200cشود 👩\u200d💻"
    log, messages = logged_messages()
    log.write(f"{line}\n".encode())
    assert messages == [line]


def test_endless_line_is_logged_as_it_arrives():
    log, messages = logged_messages()
    for count in range(1, 20):
        log.write(b"x" * 4000)
        assert count * 4000 - sum(map(len, messages)) <= SEARCHED_LENGTH
    assert max(map(len, messages)) == MAX_LINE_LENGTH


def test_control_characters_are_shown_as_text():
    log, messages = logged_messages()
    tail = Tail()
    for destination in (log, tail):
        destination.write("a\tb \x1b[2J\x07\x9b\b\u202e\r\nc\n".encode())
    assert messages == tail.text("utf-8").split("\n") == ["a\tb \\x1b[2J\\x07\\x9b\\x08\\u202e", "c"]
    log.write(b"one\rtwo\n" + b"\0" * MAX_LINE_LENGTH + b"\n")
    tail.write(b"\0" * 1000)
    assert (messages[2], max(map(len, messages))) == ("one\\rtwo", MAX_LINE_LENGTH)
    assert len(tail.text("utf-8")) == len("...") + ERROR_TAIL_BYTES
