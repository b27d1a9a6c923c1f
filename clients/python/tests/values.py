"""Sends awkward values through every place where jobq stores one.

A name that ends in ":typed" declares the value's type for the payload, step and child. One that
ends in ":nested" puts the value inside a dict and a list. See clients/conformance/values.py.
"""

import collections
import dataclasses
import datetime
import decimal
import enum
import json
import logging
import os
import pathlib
import threading
import typing
import uuid
from typing import Any

import psycopg
import pydantic

import jobq

URL = os.environ["JOBQ_URL"]
QUEUE = "values"
REFUSED = "!"


class Color(enum.StrEnum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 3


class Shape(enum.Enum):
    ROUND = "round"


class Markup(str):
    pass


class Point(typing.NamedTuple):
    x: int
    y: int


@dataclasses.dataclass
class Price:
    amount: decimal.Decimal


@dataclasses.dataclass
class SalePrice(Price):
    percent: int


class User(pydantic.BaseModel):
    born: datetime.date


class Login(pydantic.BaseModel):
    token: pydantic.SecretStr


class Reading(pydantic.BaseModel):
    value: float | None


CIRCULAR: list[Any] = []
CIRCULAR.append(CIRCULAR)
UNTYPED: dict[str, Any] = {
    "plain": {"a": [1, 2.5, None, True, "x"], "": {}},
    "None": None,
    "False": False,
    "large-int": 2**70 + 1,
    "large-float": 1e22,
    "small-float": 5e-324,
    "whole-float": 3.0,
    "unicode": 'Zoë 😀 \u2028 \\u0000 "1e+22",',
    "NaN": float("nan"),
    "Infinity": float("inf"),
    "NUL": "a\0b",
    "surrogate": "a\ud800",
    "circular": CIRCULAR,
    "object": object(),
    "function": len,
    "exception": ValueError("no"),
    "iterator": iter([1]),
    "binary": b"\xff",
    "colliding-keys": {1: "a", "1": "b"},
    "tuple-key": {(1, 2): "a"},
    "type-tag": {"jobq_type": "Buffer", "value": "a"},
    "type-key": {"jobq_type": "mail"},
    "unset-key": {"jobq_unset": "a"},
    "str-subclass": Markup("b"),
    "defaultdict": collections.defaultdict(int, a=1),
}
TYPED: dict[str, tuple[Any, Any]] = {
    "tuple": ((1, "a"), tuple[int, str]),
    "StrEnum": (Color.RED, Color),
    "IntEnum": (Level.HIGH, Level),
    "Enum": (Shape.ROUND, Shape),
    "NamedTuple": (Point(1, 2), Point),
    "Decimal": (decimal.Decimal("19.990000000000000000001"), decimal.Decimal),
    "int-keys": ({7: 3}, dict[int, int]),
    "set": ({7}, set[int]),
    "bytes": (b"abc", bytes),
    "UUID": (uuid.UUID(int=1), uuid.UUID),
    "datetime": (datetime.datetime(2030, 1, 2, 3, 4, tzinfo=datetime.UTC), datetime.datetime),
    "date": (datetime.date(2030, 1, 2), datetime.date),
    "timedelta": (datetime.timedelta(days=2), datetime.timedelta),
    "Path": (pathlib.Path("/a"), pathlib.Path),
    "dataclass": (Price(decimal.Decimal("1.10")), Price),
    "subclass": (SalePrice(decimal.Decimal("1.10"), 5), Price),
    "model": (User(born=datetime.date(2000, 1, 2)), User),
    "SecretStr": (pydantic.SecretStr("abc"), pydantic.SecretStr),
    "model-with-secret": (Login(token="abc"), Login),
    "model-with-NaN": (Reading(value=float("nan")), Reading),
}
NESTED = ("None", "NaN", "NUL", "exception", "tuple", "StrEnum", "Decimal", "set", "SecretStr")

ALONE = UNTYPED | {name: value for name, (value, _) in TYPED.items()}
CASES = {
    **{name: (value, None) for name, value in ALONE.items()},
    **{f"{name}:nested": ({"a": [ALONE[name]]}, None) for name in NESTED},
    **{f"{name}:typed": case for name, case in TYPED.items()},
}
received: dict[int, list[Any]] = collections.defaultdict(list)  # by job ID


def define(name: str, place: str, handler: Any, **annotations: Any) -> Any:
    handler.__annotations__ = {key: hint for key, hint in annotations.items() if hint is not None}
    return jobq.job(queue=QUEUE, name=f"{name} {place}", max_attempts=1)(handler)


def definitions(name: str) -> dict[str, Any]:
    """Returns the jobs for one value. Each records what it receives, except for the result."""
    value, hint = CASES[name]
    child = define(name, "inner", lambda _: value, **{"return": hint})

    def replayed(read: Any) -> Any:
        def handler(_: None, job: jobq.Job) -> None:
            received[job.id].append(read(job))
            job.suspend("replay", "1 ms")

        return handler

    def checkpoint(job: jobq.Job) -> Any:
        if not received[job.id]:
            job.save_checkpoint(value)
        return job.checkpoint

    handlers = {
        "step": replayed(lambda job: job.step("step", lambda: value, returns=hint)),
        "child": replayed(lambda job: job.run("child", child, None)),
        "result": lambda _: value,
        "checkpoint": replayed(checkpoint),
        "signal": replayed(lambda job: job.suspend("signal", "1 hour")),
        "header": lambda _, job: received[job.id].append(job.headers["value"]),
    }
    payload = define(name, "payload", lambda sent, job: received[job.id].append(sent), sent=hint)
    others = {place: define(name, place, handler) for place, handler in handlers.items()}
    return {"inner": child, "payload": payload, **others}


def send(db: Any, definition: Any, place: str, value: Any) -> int | None:
    """Returns the job's ID, or None if the library refuses the value."""
    try:
        with db.transaction():
            headers = {"value": value} if place == "header" else None
            job_id = definition.enqueue(db, value if place == "payload" else None, headers=headers)
            if place == "signal":
                jobq.signal(db, job_id, "signal", value)
            return job_id
    except (TypeError, ValueError) as error:
        if not any(word in str(error) for word in ("payload", "headers")):
            raise
        return None


def is_same(a: Any, b: Any) -> bool:
    if type(a) is not type(b) or a != b:
        return False
    if isinstance(a, dict):
        return all(is_same(item, b[key]) for key, item in a.items())
    return all(map(is_same, a, b, strict=True)) if isinstance(a, list | tuple) else True


def outcome(db: Any, job_id: int | None, place: str, value: Any) -> str:
    if job_id is None:
        return REFUSED
    job = jobq.wait_job(db, job_id, timeout=200)
    if job.state != "completed":
        is_refused = "cannot be stored" in job.last_error or "Error: checkpoint" in job.last_error
        return REFUSED if is_refused else job.last_error
    try:
        copies = [job.result] if place == "result" else received[job_id]
    except jobq.ResultDropped:
        return REFUSED
    if not all(is_same(copy, copies[0]) for copy in copies):
        return "differs-in-a-replay"
    return "=" if is_same(copies[0], value) else json.dumps(copies[0], separators=(",", ":"))


def main() -> None:
    logging.disable()
    jobs = {name: definitions(name) for name in CASES}
    with psycopg.connect(URL, autocommit=True) as db:
        sent = {
            (name, place): send(db, definition, place, CASES[name][0])
            for name in CASES
            for place, definition in jobs[name].items()
            if place != "inner"
        }
        worker = jobq.Worker(URL, jobs=[job for group in jobs.values() for job in group.values()])
        thread = threading.Thread(target=worker.run)
        thread.start()
        try:
            for (name, place), job_id in sent.items():
                found = outcome(db, job_id, place, CASES[name][0])
                print(json.dumps({"value": name, "place": place, "outcome": found}))
        finally:
            worker.stop()
            thread.join()


if __name__ == "__main__":
    main()
