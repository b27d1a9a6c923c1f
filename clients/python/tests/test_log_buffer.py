"""A logger that blocks, as when nobody reads its pipe, must not hold up results or heartbeats."""

import contextlib
import logging
import threading

import pytest
from conftest import until, working

import jobq
from jobq._log import log
from jobq._log_buffer import MAX_RECORDS, buffered_log


class BlockedHandler(logging.Handler):
    def __init__(self):
        super().__init__(logging.WARNING)
        self.unblocked, self.messages = threading.Event(), []

    def emit(self, record):
        self.unblocked.wait()
        self.messages.append(record.getMessage())


@pytest.fixture
def blocked():
    log.addHandler(handler := BlockedHandler())
    yield handler
    handler.unblocked.set()
    log.removeHandler(handler)


def test_a_blocked_logger_holds_up_only_the_slots_that_log(db, queue, jobs, blocked):
    @jobq.job(queue=queue)
    def hook(fails: bool):
        if fails:
            raise jobq.Discard("bad gateway")

    with working(hook, queues={queue: 2}), contextlib.ExitStack() as cleanup:
        cleanup.callback(blocked.unblocked.set)
        hook.enqueue(db, True)
        assert jobs.states() == ["dead"]
        hook.enqueue(db, False)
        assert jobs.states() == ["dead", "completed"]
    until(lambda: len(blocked.messages) == 2)


def test_a_full_buffer_says_how_many_messages_it_dropped(blocked):
    count = MAX_RECORDS + 50
    with buffered_log():
        for _ in range(count):
            log.warning("filler")
        blocked.unblocked.set()
    until(lambda: any("dropped" in message for message in blocked.messages))
    [notice] = set(blocked.messages) - {"filler"}
    until(lambda: blocked.messages.count("filler") + int(notice.split()[1]) == count)
