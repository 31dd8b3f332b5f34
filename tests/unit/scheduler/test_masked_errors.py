"""Passwords in errors, logs and the output of commands are masked before any cut, and so never reach the store."""

import logging
from unittest import mock

import pytest

from leaselib import Scheduler
from leaselib._jobs.wording.exception_text import MAX_PART_LENGTH, capture_failure
from leaselib._leases.formats.diagnostics import MAX_LOG_MESSAGE_LENGTH, mask_and_shorten
from leaselib._system.subprocesses.output import ERROR_TAIL_BYTES, MAX_LINE_LENGTH, OutputLog, Tail
from leaselib._util.masking import SEARCHED_LENGTH
from leaselib.testing import Simulation

URL = "postgresql://app:ZZZZZZZZ@db/shop"


def test_store_has_no_password_of_an_error_its_cause_or_a_log_record():
    scheduler = Scheduler("memory://", log_tail=10)

    @scheduler.every(minutes=1, name="sync")
    def sync():
        logging.getLogger("shop").warning("Connecting to %s", URL)
        raise RuntimeError(f"No answer from {URL}") from OSError(URL)

    with Simulation(scheduler, raise_errors=False) as simulation:
        simulation.advance(minutes=1)
        [run] = simulation.store.runs("sync")
    for text in (run.error, run.traceback, run.logs[0].message):
        assert "app:***@db" in text
        assert "Z" not in text.replace(__file__, "")  # The checkout's path can have that letter too.


@pytest.mark.slow
@pytest.mark.parametrize("cut", [MAX_LOG_MESSAGE_LENGTH // 2, MAX_PART_LENGTH // 2, MAX_PART_LENGTH, SEARCHED_LENGTH])
@pytest.mark.parametrize("other_length", [10, 3 * SEARCHED_LENGTH])
def test_no_cut_of_a_long_message_reveals_a_password(cut, other_length):
    for length in range(cut - 90, cut, 4):
        near, far = "." * length, "." * other_length
        for message in (f"{near} {URL} {far}", f"{far} {URL} {near}"):
            failure = capture_failure(ValueError(message))
            assert "Z" not in failure.summary + failure.traceback + mask_and_shorten(message, MAX_LOG_MESSAGE_LENGTH)


@pytest.mark.parametrize("length", [MAX_LINE_LENGTH - 20, SEARCHED_LENGTH - 20])
def test_password_that_spans_two_chunks_of_output_is_not_logged(caplog, length):
    for position in range(len(URL)):
        log = OutputLog(mock.Mock(), "job", logging.WARNING, "utf-8")
        log.write(f"{'.' * length} {URL[:position]}".encode())
        log.write(URL[position:].encode())
        log.close()
    assert "@db/shop" in caplog.text
    assert "Z" not in "".join(caplog.messages)


def test_end_of_the_output_has_no_part_of_a_password():
    for length in range(ERROR_TAIL_BYTES - len(URL), ERROR_TAIL_BYTES):
        tail = Tail()
        tail.write(f"{URL} {'.' * length}".encode())
        assert "Z" not in tail.text("utf-8")
