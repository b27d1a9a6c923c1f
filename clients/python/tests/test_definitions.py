"""Tests for job definitions: handler signatures, payloads, options and middleware."""

import asyncio
import dataclasses
import datetime
import decimal
import enum
import typing
import uuid
import zoneinfo

import psycopg
import pydantic
import pytest
from conftest import working

import jobq
import jobq.testing
from jobq._db.sql_arguments import _SQL_TYPES
from jobq._job import enqueue_options

NOW = datetime.datetime(2026, 1, 2, 3, 4, tzinfo=datetime.UTC)


@dataclasses.dataclass
class Mail:
    to: str


@dataclasses.dataclass
class UrgentMail(Mail):
    within: int


@dataclasses.dataclass
class Sms:
    number: str


class Run(pydantic.BaseModel, strict=True):
    dry_run: bool = pydantic.Field(False, alias="dryRun")
    at: datetime.datetime = NOW


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Color(enum.Enum):
    RED = 1


class Point(typing.TypedDict):
    x: int


def job_of(queue, hint, name, got):
    def handler(payload, job):
        got[job.name] = payload

    handler.__annotations__ = {"payload": hint, "job": "OnlyForTheTypeChecker"}
    return jobq.job(queue=queue, name=name)(handler)


def test_typed_payloads_round_trip(db, queue, jobs):
    cases = [
        (Run, Run(dryRun=True)),
        (dict[str, Mail], {"a": Mail("ada")}),
        (Mail | Sms, Sms("1")),
        (dict[int, Color], {7: Color.RED}),
        (tuple[str, datetime.datetime], ("x", NOW)),
        (set[uuid.UUID], {uuid.uuid4()}),
        (decimal.Decimal, decimal.Decimal("1.10")),
        (datetime.timedelta, datetime.timedelta(days=1, microseconds=1)),
        (bytes, b"x"),
        (Point, {"x": 2**70}),
        (dict, {"a": 6.02e23, "b": "1e+22 \\u0000 😀"}),
    ]
    got = {}
    definitions = [job_of(queue, hint, str(n), got) for n, (hint, _) in enumerate(cases)]
    for definition, (_, value) in zip(definitions, cases, strict=True):
        definition.enqueue(db, value)
    with working(*definitions):
        assert jobs.states() == ["completed"] * len(cases)
    assert [repr(got[str(n)]) for n in range(len(cases)) if n not in (0, 4)] == [
        repr(value) for n, (_, value) in enumerate(cases) if n not in (0, 4)
    ]
    # Compare these two by value, because the reprs of their time zones differ.
    assert (got["0"], got["4"]) == (cases[0][1], cases[4][1])


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Login, Login(password="secret")),
        (Mail, UrgentMail("ada", 5)),
        (Mail, {"name": "ada"}),
        (dict, {"at": NOW}),
        (dict, {7: "x"}),
        (list, [(1, 2)]),
        (typing.Any, Mail("ada")),
        (float, float("nan")),
        (str, "a\0b"),
        (str, "\ud800"),
    ],
    ids=ascii,
)
def test_payload_that_does_not_round_trip_is_rejected(db, queue, jobs, hint, value):
    definition = job_of(queue, hint, "any", {})
    with db.transaction():
        with pytest.raises((TypeError, ValueError)):
            definition.enqueue(db, value)
        with pytest.raises((TypeError, ValueError)):
            definition.enqueue_many(db, [value])
        assert jobs.column("job_id") == []  # the transaction is still usable


def test_ambiguous_datetime_during_a_dst_change_is_accepted():
    at = datetime.datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
    got = {}
    job_of("q", dict[str, list[Run]], "any", got).perform({"a": [Run(at=at)]})
    assert got["any"]["a"][0].at.timestamp() == at.timestamp()


def test_awaitables_nested_in_a_result_are_awaited(db, queue, jobs):
    @jobq.job(queue=queue)
    def nested(payload):
        return {"sent": [[asyncio.sleep(0, payload)]], "more": {asyncio.sleep(0, 2)}}

    nested.enqueue(db, 1)
    with working(nested):
        assert jobs.states() == ["completed"]
    assert jobs.column("result") == [{"sent": [[1]], "more": [2]}]


def test_celery_style_signatures_and_invalid_options_are_rejected():
    def typed(user_id: int, reason: str): ...
    def untyped(user_id, reason="none"): ...
    def keyword(user_id, *, reason): ...

    for function in (typed, untyped, keyword):
        with pytest.raises(TypeError, match='unsupported parameter "reason"'):
            jobq.job(queue="q")(function)
    with pytest.raises(TypeError, match="function that takes the payload"):
        jobq.job(queue="q", group_key="user")(lambda payload: None)
    with pytest.raises(TypeError, match='unknown option "attempts"'):
        jobq.job(queue="q", attempts=3)(lambda payload: None)


def test_same_middleware_wraps_async_and_transactional_handlers(db, queue, jobs):
    seen = []

    def note(job):
        try:
            yield
        except Exception as error:
            seen.append((job.name, str(error)))
        else:
            seen.append((job.name, None))

    @jobq.job(queue=queue, max_attempts=1)
    async def fails(payload):
        raise RuntimeError("no")

    @jobq.job(queue=queue, tx=psycopg.connect)
    def writes(payload): ...

    fails.enqueue(db, 1)
    writes.enqueue(db, 1)
    with working(fails, writes, around_job=[note]):
        assert jobs.states() == ["dead", "completed"]
    assert sorted(seen) == [("fails", "no"), ("writes", None)]
    with pytest.raises(TypeError, match="function with one yield"):
        jobq.Worker(jobs=[fails], around_job=[fails.function])
    with pytest.raises(TypeError, match="lists of middleware"):
        jobq.job(queue=queue, around_enqueue=note)(writes.function)


def test_enqueue_middleware_cannot_replace_a_job(db, queue):
    def replace(jobs):
        jobs[0] = jobq.NewJob(jobs[0].name, queue, "sealed", {})
        yield

    send = jobq.job(queue=queue, around_enqueue=[replace])(lambda payload: None)
    with pytest.raises(TypeError, match="must not add, remove or replace jobs"):
        send.enqueue(db, "secret")


def test_enqueue_middleware_can_change_some_payloads_and_ignore_others(db, queue):
    def change(jobs):
        jobs[0].payload["n"] += 10
        jobs[1].payload = "sealed"
        assert vars(jobs[2])["payload"] == {"n": 2}
        jobs[4].payload["n"] = True
        yield

    send = jobq.job(queue=queue, around_enqueue=[change])(lambda payload: None)
    payloads = [{"n": n} for n in (0, 1, 2, 3, 1)]
    send.enqueue_many(db, payloads)
    *stored, last = jobq.testing.enqueued(db, send)
    assert stored == [{"n": 10}, "sealed", {"n": 2}, {"n": 3}]
    assert last["n"] is True
    assert payloads[0] == {"n": 0}


def test_a_payload_is_checked_again_after_middleware_changes_it(db, queue):
    def change(jobs):
        jobs[0].payload.append(float("nan"))
        yield

    send = jobq.job(queue=queue, around_enqueue=[change])(lambda payload: None)
    with pytest.raises(ValueError, match=r"payload\[0\] is NaN"):
        send.enqueue(db, [])


@pytest.mark.parametrize("when", ["before", "after"])
def test_outer_middleware_sees_an_inner_middleware_error(db, queue, when):
    seen = []

    def outer(jobs):
        try:
            yield
        except KeyError as error:
            seen.append(error.args[0])
            raise

    def inner(jobs):
        if when == "after":
            yield
        raise KeyError(when)

    send = jobq.job(queue=queue, around_enqueue=[outer, outer, inner])(lambda payload: None)
    with pytest.raises(KeyError):
        send.enqueue(db, 1)
    assert seen == [when, when]


def test_middleware_must_yield_or_return_a_context_manager(db, queue):
    send = jobq.job(queue=queue, around_enqueue=[lambda jobs: None])(lambda payload: None)
    with pytest.raises(TypeError, match="must yield once or return a context manager"):
        send.enqueue(db, 1)


def test_perform_skips_middleware():
    def never(argument):
        raise AssertionError

    child = jobq.job(queue="q", around_enqueue=[never], around_job=[never])(lambda n: n + 1)
    parent = jobq.job(queue="q", around_job=[never])(lambda n, job: job.run("one", child, n))
    assert parent.perform(1) == 2


def test_client_calls_and_middleware_work_on_an_async_connection(queue):
    errors = []

    def note(jobs):
        try:
            yield
        except psycopg.Error as error:
            errors.append(error.sqlstate)

    async def use():
        async with await psycopg.AsyncConnection.connect(autocommit=True) as db:
            job_id = await send.enqueue(db, 7)
            assert await jobq.find_job(db, queue, 7) == job_id
            with pytest.raises(TimeoutError, match="still ready"):
                await jobq.wait_job(db, job_id, timeout=0.02)
            assert await jobq.cancel(db, job_id) == "cancelled"
            assert (await jobq.wait_job(db, job_id)).finished_at.tzinfo is not None
            with pytest.raises(psycopg.DataError):
                await send.enqueue(db, 7, max_attempts=-1)

    send = jobq.job(queue=queue, unique_key=str, on_conflict="keep", around_enqueue=[note])(
        lambda payload: None
    )
    asyncio.run(use())
    assert errors == ["22023"]


@pytest.mark.parametrize(
    ("function", "options"),
    [
        ("enqueue", enqueue_options.Options),
        ("enqueue_many", enqueue_options.ManyOptions),
        ("schedule", enqueue_options.ScheduleOptions),
        ("create_queue", jobq.QueueOptions),
    ],
)
def test_option_types_match_the_sql_function_signatures(db, queue, function, options):
    sql = (
        "SELECT proargtypes[array_position(proargnames, %s) - 1] = %s::regtype FROM pg_proc"
        " WHERE oid = %s::regproc"
    )
    # enqueue_many has no group_key argument in SQL. The library expands it to group_keys.
    names = set(options.__annotations__) - ({"group_key"} if function == "enqueue_many" else set())
    for name in names:
        values = name, _SQL_TYPES.get(name, "text"), f"jobq.{function}"
        assert db.execute(sql, values).fetchone()[0], name


def test_annotations_can_use_forward_references():
    @jobq.job(queue="q")
    def one(payload: Later, context: Job) -> Unknown:  # noqa: F821
        return type(payload).__name__

    @jobq.job_many(queue="q", size=2, wait=0)
    def many(payloads: list[Later], jobs: list[Job]):  # noqa: F821
        return [type(payload).__name__ for payload in payloads]

    @dataclasses.dataclass
    class Later:
        n: int

    assert one.perform(Later(1)) == many.perform(Later(1)) == "Later"


def enqueue_as_child(method):
    def enqueue(db, child, **options):
        parent = jobq.job(queue="q")(lambda _, job: job.start("a", child, 1, **options) and None)
        many = jobq.job(queue="q")(lambda _, job: job.run_many("a", child, [0, 1], **options))
        (parent if method == "start" else many).perform(None)

    return enqueue


ENQUEUES = {
    "enqueue": lambda db, job, **options: job.enqueue(db, 1, **options),
    "enqueue_many": lambda db, job, **options: job.enqueue_many(db, [0, 1], **options),
    "open_batch": lambda db, job, **options: job.open_batch(db, 1, **options),
    "start": enqueue_as_child("start"),
    "run_many": enqueue_as_child("run_many"),
}


@pytest.mark.parametrize("call", ENQUEUES)
def test_derived_key_requires_a_conflict_choice(db, queue, call):
    def define(key=lambda n: uuid.uuid4() if n else None, **options):
        return jobq.job(queue=queue, name="reindex", unique_key=key, **options)(lambda n: None)

    enqueue = ENQUEUES[call]
    with pytest.raises(TypeError, match='job "reindex" derives its unique key'):
        enqueue(db, define())
    for choice in ({"on_conflict": "error"}, {"unique_for": "1 min"}):
        enqueue(db, define(**choice))
        enqueue(db, define(), **choice)
    enqueue(db, define(key=lambda n: None))
    own_key = {"unique_keys": ["a", "b"]} if call == "enqueue_many" else {"unique_key": "a"}
    enqueue(db, define(), **own_key)


@pytest.mark.parametrize("call", ENQUEUES)
def test_definition_for_a_pattern_needs_a_queue_to_enqueue(db, queue, call):
    send = jobq.job(queue="q*")(lambda n: None)
    with pytest.raises(ValueError, match=r'to the pattern "q\*"'):
        ENQUEUES[call](db, send)
    ENQUEUES[call](db, send, queue=queue)


def test_a_handler_without_parameters_needs_no_payload(db, queue, jobs):
    @jobq.job(queue=queue)
    def sweep():
        return "sync"

    @jobq.job(queue=queue)
    async def vacuum(*, result="async"):
        return result

    assert sweep.perform() == "sync"
    sweep.enqueue(db)
    vacuum.enqueue(db, priority=1)
    jobq.close_batch(db, sweep.open_batch(db))
    db.execute("SELECT jobq.enqueue(%s, '{}', name => 'vacuum')", [queue])
    with working(sweep, vacuum):
        assert jobs.states() == ["completed"] * 4
    assert jobs.column("result") == ["sync", "async"] * 2
    with db.transaction(force_rollback=True):
        sweep.schedule(db, "@daily", name=queue)
        assert queue in [schedule.name for schedule in jobq.list_schedules(db)]
    with pytest.raises(TypeError, match="no parameter to receive payload"):
        sweep.enqueue(db, {"days": 3})
    enqueue = """SELECT jobq.enqueue(%s, '{"days": 3}', name => 'sweep', max_attempts => 1)"""
    (job_id,) = db.execute(enqueue, [queue]).fetchone()
    with working(sweep):
        assert jobs.states()[-1] == "dead"
    assert "no parameter for it" in jobq.get_job(db, job_id).last_error
    with pytest.raises(TypeError, match="first parameter is the payload"):

        @jobq.job(queue=queue)
        def tock(job: jobq.Job): ...

    with pytest.raises(TypeError, match='unsupported parameter "options"'):
        jobq.job(queue=queue)(lambda **options: None)


def test_perform_takes_an_attempt_number():
    seen = []

    @jobq.job(queue="unused")
    def report(again: bool, context: jobq.Job[bool]):
        seen.append((context.attempt, context.max_attempts, context.is_last_attempt))
        if again:
            context.continue_as_new(False)

    report.perform(False)
    report.perform(False, attempt=3)
    report.perform(True, attempt=2, max_attempts=5)
    assert seen == [(1, 1, True), (3, 3, True), (2, 5, False), (1, 5, False)]
    with pytest.raises(ValueError, match="cannot exceed max_attempts"):
        report.perform(False, attempt=3, max_attempts=2)
