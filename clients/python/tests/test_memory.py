"""A failed handler's locals are freed without the garbage collector."""

import contextlib
import gc
import logging
import weakref

import pytest
from conftest import until, working

import jobq


class Data:
    pass


def passes(job):
    yield


def swallows(job):
    with contextlib.suppress(ValueError):
        yield


@pytest.mark.parametrize("middleware", [[], [passes], [swallows]])
def test_failed_handlers_free_their_locals(db, queue, jobs, middleware, monkeypatch, request):
    alive = weakref.WeakSet()

    @jobq.job(queue=queue, max_attempts=1)
    def fail(in_step, job):
        data = Data()
        alive.add(data)
        if in_step == "raises":
            job.step("raises", lambda: data.missing)
        if in_step:
            job.step("unstorable", lambda: float("nan"))
        raise ValueError("no")

    @jobq.job(queue=queue, max_attempts=1)
    async def fail_async(payload, job):
        fail(False, job)

    # Disable logging, because the records that pytest captures would keep the tracebacks alive.
    monkeypatch.setattr(logging.getLogger("jobq"), "disabled", True)
    gc.disable()
    request.addfinalizer(gc.enable)
    fail.enqueue_many(db, [False, True, "raises"])
    fail_async.enqueue(db, None)
    with working(fail, fail_async, around_job=middleware):
        assert jobs.states() == ["dead"] * 4
        until(lambda: not alive)
