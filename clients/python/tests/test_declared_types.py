"""Declared types of payloads, steps and child jobs. values.py has the table of awkward values."""

import asyncio
import dataclasses
import functools
import json
import threading
import tracemalloc
import typing
from decimal import Decimal

import pydantic
import pytest
from conftest import until, working

import jobq
from jobq._db.value_check import to_jsonb
from jobq.testing import enqueued, run_all

DIGITS = "1234.567890123456789012"


@dataclasses.dataclass
class Quote:
    price: Decimal


@dataclasses.dataclass
class Session:
    token: pydantic.SecretStr = dataclasses.field(compare=False)


class Pair(typing.NamedTuple):
    weight: float
    price: Decimal


class Transfer(pydantic.BaseModel, strict=True):
    amount: Decimal = pydantic.Field(alias="sum")
    fees: dict[str, list[Decimal | None]]
    quotes: tuple[Quote, ...]
    pair: Pair
    rate: float
    extra: typing.Any


def quote(price: str = "19.99") -> "Quote":  # noqa: UP037 (a string must be resolved too)
    return Quote(Decimal(price))


async def quote_later() -> Quote:
    return quote()


class Quoter:
    def __call__(self) -> Quote:
        return quote()


def perform_step(function, **options):
    seen = []

    @jobq.job(queue="unused")
    async def workflow(_, job):
        seen.append(await job.step("s", function, **options))

    asyncio.run(workflow.perform(None))
    return seen[0]


@pytest.mark.parametrize(
    "function", [quote, quote_later, functools.partial(quote, "19.99"), Quoter(), Quoter().__call__]
)
def test_a_step_has_the_type_of_its_return_annotation(function):
    assert perform_step(function) == quote()


def test_a_refused_step_result_shows_the_path_and_both_fixes():
    with pytest.raises(
        RuntimeError, match=r"result.a\[0\] has type Decimal.*returns=.*return None"
    ):
        perform_step(lambda: {"a": [Decimal(1)]})


def test_a_wrong_annotation_matters_only_if_the_result_needs_a_type():
    assert perform_step(lambda: None, returns=Quote) is None
    assert perform_step(lambda: (False, None), returns=tuple[bool, str]) == [False, None]
    with pytest.raises(RuntimeError, match="correct the annotation"):
        perform_step(lambda: Decimal(1), returns=Quote)


def test_a_secret_is_refused_even_if_equality_ignores_it():
    with pytest.raises(RuntimeError, match=r"result.token has type SecretStr.*masked"):
        perform_step(lambda: Session(pydantic.SecretStr("abc")), returns=Session)


def test_an_unsupported_type_is_an_error_only_if_it_is_explicit():
    def lock() -> threading.Thread | None:
        return None

    assert perform_step(lock) is None
    with pytest.raises(TypeError, match="returns must be a type"):
        perform_step(pytest.fail, returns=threading.Thread)


def test_steps_that_were_saved_as_plain_json_still_replay(db, queue, jobs):
    seen = []

    @jobq.job(queue=queue)
    def workflow(_, job):
        seen.extend([job.step("a", quote), job.step("b", quote), job.step("a2", pytest.fail)])

    workflow.enqueue(db, None)
    db.execute(
        """SELECT jobq.step(job_id, token, 'a', '{"price": "2.50"}'),
        jobq.step(job_id, token, 'b', '{"cost": 1}'), jobq.step(job_id, token, 'a2', '"2.50"'),
        jobq.release(job_id, token) FROM jobq.dequeue(%s)""",
        [queue],
    )
    run_all(db, [workflow])
    assert seen == [quote("2.50"), {"cost": 1}, "2.50"]


def test_a_child_type_can_be_declared_in_three_places(db, queue, jobs):
    seen = []
    untyped = jobq.job(queue=queue, name="untyped")(lambda price: quote(price))
    declared = jobq.job(queue=queue, name="declared", returns=Quote)(lambda price: quote(price))

    @jobq.job(queue=queue)
    def annotated(price) -> Quote | jobq.Snooze:
        return quote(price)

    @jobq.job_many(queue=queue, size=2, wait=0)
    def bulk(prices) -> list[Quote | Exception] | None:
        return list(map(quote, prices))

    @jobq.job(queue=queue)
    def parent(price, job):
        first = job.start("a", untyped, price, returns=Quote).result()
        others = [job.run(child.name, child, price) for child in (declared, annotated)]
        seen.append([first, *others, *job.run_many("b", bulk, [price])])

    parent.perform("1.10")
    parent.enqueue(db, "1.10")
    run_all(db, [parent, untyped, declared, annotated, bulk])
    assert seen == [[quote("1.10")] * 4] * 2


def test_a_type_alias_stands_for_its_value(db, queue):
    type Outcomes[Error, Value] = list[Value | Error]
    type Quotes = list[Quote]
    seen = []

    @jobq.job_many(queue=queue, size=2, wait=0)
    def double(quotes: Quotes) -> Outcomes[Exception, Quote]:
        return [Quote(2 * each.price) for each in quotes]

    @jobq.job(queue=queue)
    def parent(_, job):
        seen.append(job.run_many("double", double, [quote("1.10")]))

    parent.enqueue(db, None)
    run_all(db, [parent, double])
    assert seen == [[quote("2.20")]]


@pytest.mark.parametrize("value", ["none", None])
def test_a_performed_child_result_of_another_type_is_plain_json(value, caplog):
    child = jobq.job(queue="unused")(lambda _: value)
    parent = jobq.job(queue="unused")(lambda _, job: [job.run("a", child, 1, returns=Decimal)])
    assert parent.perform(None) == [value]
    assert "as plain JSON, because it does not match its type" in caplog.text


@pytest.mark.parametrize("is_async", [False, True])
def test_child_results_that_were_stored_with_another_type_are_plain_json(db, queue, jobs, is_async):
    seen = []
    child = jobq.job(queue=f"{queue}-sql", name="child")(quote)

    def sync_parent(_, job):
        seen[:] = [job.run("a", child, "old"), job.start("b", child, "old").result()]
        seen.extend(job.run_many("c", child, ["old", "new"]))
        try:
            job.run_many("d", child, ["old", "dead"])
        except jobq.ChildFailed as error:
            seen.append(error.children[0].result)

    async def async_parent(_, job):
        handle = await job.start("b", child, "old")
        seen[:] = [await job.run("a", child, "old"), await handle.result()]
        seen.extend(await job.run_many("c", child, ["old", "new"]))
        try:
            await job.run_many("d", child, ["old", "dead"])
        except jobq.ChildFailed as error:
            seen.append(error.children[0].result)

    def finish_children():
        db.execute(
            """SELECT CASE payload #>> '{}'
                WHEN 'old' THEN jobq.complete(job_id, token, '{"cost": 1.5}')::text
                WHEN 'new' THEN jobq.complete(job_id, token, '{"price": "2.50"}')::text
                ELSE jobq.fail(job_id, token, 'no price', retry => false)::text
            END FROM jobq.dequeue(%s)""",
            [child.queue],
        )
        return jobs.column("state", "state IN ('completed', 'dead')")

    parent = jobq.job(queue=queue)(async_parent if is_async else sync_parent)
    db.execute("SELECT jobq.create_queue(%s)", [child.queue])
    parent.enqueue(db, None)
    with working(parent):
        assert until(finish_children) == ["completed"]
    old = {"cost": 1.5}
    assert seen == [old, old, old, quote("2.50"), old]
    assert type(seen[0]["cost"]) is float


@pytest.mark.parametrize("has_middleware", [False, True])
@pytest.mark.parametrize("padding", [0, 10_000])
def test_decimal_fields_keep_the_digits_of_json_numbers(db, queue, jobs, padding, has_middleware):
    seen = []

    def add_field(job):
        job.payload["added"] = 1
        yield

    @jobq.job(queue=queue, around_job=[add_field] if has_middleware else [])
    def transfer(payload: Transfer):
        seen.append(payload)

    text = (
        '{"sum": N, "fees": {"a": [1.10, null]}, "quotes": [{"price": N}], "pair": [N, N],'
        f' "rate": N, "extra": [N], "padding": "{"x" * padding}"}}'
    ).replace("N", DIGITS)
    db.execute("SELECT jobq.enqueue(%s, %s::jsonb, name => 'transfer')", [queue, text])
    seen += enqueued(db, transfer)
    with working(transfer):
        assert jobs.states() == ["completed"]
    assert len(seen) == 2
    for got in seen:
        assert got.amount == got.quotes[0].price == got.pair.price == Decimal(DIGITS)
        assert str(got.fees["a"][0]) == "1.10"
        assert got.rate == got.extra[0] == got.pair.weight == float(DIGITS)


def test_a_child_result_keeps_the_digits_of_a_json_number(db, queue, jobs):
    child = jobq.job(queue=f"{queue}-sql", returns=Decimal)(lambda _: None)
    parent = jobq.job(queue=queue)(lambda _, job: str(job.run("a", child, None)))
    parent.enqueue(db, None)
    run_all(db, [parent])
    sql = "SELECT jobq.complete(job_id, token, %s::jsonb) FROM jobq.dequeue(%s)"
    db.execute(sql, [DIGITS, child.queue])
    with working(parent):
        until(lambda: jobs.column("result") == [DIGITS])


def test_a_long_string_needs_little_memory_beside_a_large_float():
    value = ['ab"e+22,' * 5_000 + "Qe+A" * 500_000, 1e22]
    tracemalloc.start()
    try:
        text = to_jsonb(value, "payload")
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 10 * len(text)
    assert json.loads(text) == value
    assert text.endswith(",10000000000000000000000.0]")
