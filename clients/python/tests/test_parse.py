"""A definition's parse function is tried on each payload before it is stored."""

import asyncio
import dataclasses
import datetime
import types
from decimal import Decimal

import pydantic
import pytest

import jobq
from jobq.testing import run_all

DAY = datetime.date(2030, 1, 2)
UNUSED_DB = types.SimpleNamespace(cursor=None)  # fails if a statement is sent


class Reminder(pydantic.BaseModel):
    due: datetime.date


@dataclasses.dataclass
class Loose:
    due: object


def same(payload):
    return payload


def never(jobs):
    raise AssertionError("middleware ran")


@pytest.mark.parametrize(
    ("parse", "payload", "error"),
    [
        (same, {"due": DAY}, r"\.due has type date, and would come back as str"),
        (same, [[Decimal(1)]], r"\[0\]\[0\] has type Decimal"),
        (same, (DAY,), r"\[0\] has type date"),
        (same, {7: "a"}, "key of type int"),
        (same, Reminder(due=DAY), "has type Reminder"),
        (float, Decimal("1.5"), "come back as float"),
        (lambda p: Loose(**p), {"due": DAY}, "has type date"),
        (lambda p: Loose(**p), Loose(DAY), "has type date"),
        (Reminder.model_validate, {"due": "secret"}, "parse function failed"),
        (lambda p: asyncio.sleep(0, p), 1, "must be a synchronous function"),
    ],
)
def test_payload_that_parse_does_not_restore_is_refused(parse, payload, error):
    child = jobq.job(queue="q", parse=parse, around_enqueue=[never])(same)
    parent = jobq.job(queue="q")(lambda _, job: job.run("a", child, payload))
    for call in (
        lambda: child.enqueue(UNUSED_DB, payload),
        lambda: child.enqueue_many(UNUSED_DB, [payload]),
        lambda: child.schedule(UNUSED_DB, "@daily", payload),
        lambda: child.perform(payload),
        lambda: parent.perform(None),
    ):
        with pytest.raises((TypeError, ValueError), match=error) as caught:
            call()
        assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    ("parse", "payload", "stored"),
    [
        (Reminder.model_validate, Reminder(due=DAY), {"due": "2030-01-02"}),
        (Reminder.model_validate, {"due": DAY, "at": DAY}, {"due": str(DAY), "at": str(DAY)}),
        (lambda p: {"cents": p.pop("cents") * 100}, {"cents": 1}, {"cents": 1}),
        (lambda p: {int(key): p[key] for key in p}, {7: "a"}, {"7": "a"}),
        (tuple, (1, 2), [1, 2]),
        (same, {"tags": (1, 2)}, {"tags": [1, 2]}),
    ],
)
def test_original_payload_is_stored(db, queue, jobs, parse, payload, stored):
    jobq.job(queue=queue, parse=parse)(same).enqueue(db, payload)
    assert jobs.column("payload") == [stored]


def test_async_parse_is_an_error(db, queue):
    with pytest.raises(TypeError, match="must be a synchronous function"):
        jobq.job(queue=queue, parse=asyncio.sleep)(same)
    job = jobq.job(queue=queue, parse=lambda payload: asyncio.sleep(0))(same)
    with db.transaction(force_rollback=True):
        db.execute("SELECT jobq.enqueue(%s, name => 'same', max_attempts => 1)", [queue])
        with pytest.raises(TypeError, match="must be a synchronous function"):
            run_all(db, [job])


def test_continue_as_new_refuses_a_transform_that_compounds():
    def twice(payload, job):
        return payload if job.round == 2 else job.continue_as_new(payload)

    with pytest.raises(TypeError, match="would compound in every round"):
        jobq.job(queue="q", parse=lambda amount: amount * 100)(twice).perform(1)
    assert jobq.job(queue="q", parse=str.strip)(twice).perform(" a ") == "a"
    typed = jobq.job(queue="q", parse=Reminder.model_validate)(twice)
    assert typed.perform({"due": DAY}) == Reminder(due=DAY)
