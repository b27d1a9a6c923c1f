"""A Pydantic model's unset fields stay unset wherever it is stored."""

import dataclasses
import json
import uuid
import zlib
from typing import Annotated, Any, Literal

import pydantic
import pytest
from conftest import working

import jobq
from jobq.testing import enqueued, run_all


class Update(pydantic.BaseModel, extra="forbid"):
    name: str | None = None
    email: str | None = None
    active: bool = True
    request: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


class Cat(pydantic.BaseModel):
    kind: Literal["cat"] = "cat"
    lives: int = 9


class Dog(pydantic.BaseModel):
    kind: Literal["dog"] = "dog"


Pet = Annotated[Cat | Dog, pydantic.Field(discriminator="kind")]


class Order(pydantic.BaseModel):
    buyer: Update = pydantic.Field(alias="theBuyer")
    pets: list[Pet] = []
    note: str = ""


@dataclasses.dataclass
class Box:
    update: Update


class Renamed(pydantic.BaseModel):
    size: int = 1

    @pydantic.model_serializer
    def rename(self):
        return {"SIZE": self.size}

    @pydantic.model_validator(mode="before")
    @classmethod
    def restore(cls, data):
        return {key.lower(): value for key, value in data.items()}


Updates = pydantic.RootModel[list[Update]]
ADA = Update(name="Ada")
CASES = {
    "model": (Update, ADA),
    "explicit defaults": (Update, Update(email=None, active=True)),
    "nested": (Order, Order(theBuyer=ADA, pets=[Dog(), Cat(lives=9), Cat(kind="cat")])),
    "list": (list[Update], [ADA, Update(email="a@b"), ADA]),
    "dict": (dict[str, Update], {"long": ADA, "a": Update(active=False)}),
    "int keys": (dict[int, Update], {10: ADA, 9: Update(active=False)}),
    "dataclass": (tuple[int, Box], (1, Box(ADA))),
    "root model": (Updates, Updates([ADA])),
}


def define(queue, hint, handler, **options):
    handler.__annotations__ = {"payload": hint, "return": options.pop("result", Any)}
    return jobq.job(queue=queue, **options)(handler)


@pytest.mark.parametrize(("hint", "value"), CASES.values(), ids=CASES)
def test_unset_fields_survive_payloads_steps_children_and_rounds(db, queue, hint, value):
    adapter, seen = pydantic.TypeAdapter(hint), []

    def both_dumps(copy):
        return [adapter.dump_python(copy, exclude_unset=flag) for flag in (True, False)]

    def workflow(payload, job):
        seen.append(payload)
        seen.append(job.step("load", lambda: payload, returns=hint))
        seen.append(job.run("typed", typed, payload))
        seen.append(job.run("untyped", untyped, payload, returns=hint))
        assert job.run("plain", typed, payload, returns=Any) == full
        if job.round == 1:
            job.continue_as_new(payload)

    full = adapter.dump_python(value, mode="json", by_alias=True)
    typed = define(queue, hint, lambda payload: payload, name="typed", result=hint)
    untyped = define(queue, hint, lambda payload: payload, name="untyped")
    parsed = define(queue, Any, lambda p: seen.append(p), parse=adapter.validate_python)
    parent = define(queue, hint, workflow)
    parent.perform(value)
    with db.transaction(force_rollback=True):
        ids = [parent.enqueue(db, value), *parent.enqueue_many(db, [value])]
        parsed.enqueue(db, value)
        assert [jobq.get_job(db, job_id).payload for job_id in ids] == [full] * 2
        seen += enqueued(db, parent)
        run_all(db, [parent, typed, untyped, parsed])
        assert [jobq.get_job(db, job_id).state for job_id in ids] == ["completed"] * 2
    assert list(map(both_dumps, seen)) == [both_dumps(value)] * len(seen)


@pytest.mark.parametrize(("hint", "value"), CASES.values(), ids=CASES)
def test_unset_fields_survive_in_a_payload_that_is_validated_as_text(db, queue, jobs, hint, value):
    padded = tuple[hint, str]
    adapter, sent, seen = pydantic.TypeAdapter(padded), (value, "x" * 10_000), []
    handler = define(queue, padded, lambda payload: seen.append(payload))
    handler.enqueue(db, sent)
    with working(handler):
        assert jobs.states() == ["completed"]
    assert seen == [sent]
    dumps = [adapter.dump_python(copy, exclude_unset=True) for copy in (seen[0], sent)]
    assert dumps[0] == dumps[1]


def test_a_changed_default_does_not_change_a_stored_job(db, queue):
    class Later(Update):
        active: bool = False

    define(queue, Update, lambda payload: None).enqueue(db, ADA)
    (later,) = enqueued(db, define(queue, Later, lambda payload: None))
    assert (later.active, later.model_fields_set) == (True, {"name"})


def test_a_new_payload_does_not_inherit_unset_fields(db, queue):
    def fields():
        return [update.model_fields_set for update in enqueued(db, save)]

    complete = Update(**ADA.model_dump())
    save = define(queue, Update, lambda payload: None)
    job_id = save.enqueue(db, ADA, unique_key="a")
    job = jobq.get_job(db, job_id)
    jobq.alter_job(db, job_id, payload={**job.payload, "email": "a@b"})
    assert fields() == [{"name", "email"}]
    save.enqueue(db, complete, unique_key="a", on_conflict="replace")
    save.enqueue(db, complete, headers=job.headers)
    assert fields() == [complete.model_fields_set] * 2

    def again(payload, job):
        return sorted(payload.model_fields_set) if job.round > 1 else job.continue_as_new(complete)

    assert define(queue, Update, again).perform(ADA) == sorted(complete.model_fields_set)


def test_alter_job_refuses_a_model_whose_unset_fields_would_be_set(db):
    class Address(pydantic.BaseModel):
        city: str | None = None

    with pytest.raises(TypeError, match="exclude_unset"):
        jobq.alter_job(db, 1, payload=[Address()])


def test_stored_forms_are_a_bit_mask_and_hashed_paths(db, queue):
    hint = dict[str, Update]

    def handler(payload, job):
        job.step("load", lambda: payload, returns=hint)
        job.suspend("never")

    save = define(queue, hint, handler)
    with db.transaction(force_rollback=True):
        job_id = save.enqueue(db, {"ada@example.org": ADA})
        run_all(db, [save])
        assert list(jobq.get_job(db, job_id).headers["jobq_unset"].values()) == [["0224c3125fa2"]]
        ((step,),) = db.execute("SELECT result FROM jobq.steps WHERE job_id = %s", [job_id])
    assert step["ada@example.org"]["jobq_unset"] == 0b1011  # request, name, email, active


def test_the_forms_that_rc3_stored_are_read(db, queue):
    hint, seen = dict[str, Update], []

    def handler(payload, job):
        seen.extend([payload, job.step("s", dict, returns=hint)])

    save = define(queue, hint, handler)
    stored = {"name": "Ada", "email": None}
    header = {"jobq_unset": {f"email:{zlib.crc32(b'null'):x}": ["/ada"]}}
    with db.transaction(force_rollback=True):
        sql = "SELECT jobq.enqueue(%s, %s, %s, headers => %s), jobq.test_settle()"
        db.execute(sql, [queue, json.dumps({"ada": stored}), save.name, json.dumps(header)])
        db.execute(
            "SELECT jobq.step(job_id, token, 's', %s), jobq.release(job_id, token)"
            " FROM jobq.dequeue(%s)",
            [json.dumps({"ada": {**stored, "jobq_unset": ["email"]}}), queue],
        )
        run_all(db, [save])
    assert [each["ada"].model_fields_set for each in seen] == [{"name"}] * 2


def test_a_field_without_a_key_of_its_own_stays_unset_in_a_step():
    def handler(payload, job):
        return list(job.step("load", Renamed, returns=Renamed).model_fields_set)

    assert define("q", Any, handler).perform(None) == []


def test_an_invalid_default_is_refused_with_the_cure():
    class Patch(pydantic.BaseModel):
        name: str = None
        age: pydantic.PositiveInt = 1

    typed = define("q", Patch, lambda payload: None)
    parsed = define("q", Any, lambda payload: None, parse=Patch.model_validate)
    in_step = define("q", Any, lambda _, job: job.step("load", Patch, returns=Patch))
    for job, payload in (typed, Patch()), (parsed, Patch()), (in_step, None):
        with pytest.raises((ValueError, RuntimeError), match=r"str \| None = None.*\nname\n"):
            job.perform(payload)
    with pytest.raises(ValueError, match=r"^1 validation error"):
        typed.perform(Patch.model_construct(name="Ada", age=0))
