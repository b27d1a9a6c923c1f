"""Generated types and values, for which DeclaredType's fast path must agree with its full check."""

import collections
import dataclasses
import datetime
import enum
import json
import math
import pathlib
import random
import typing
import uuid
from decimal import Decimal
from typing import Annotated, Any

import pydantic
import pytest

from jobq._db.value_check import Mode
from jobq._job import declared_type, unset_fields
from jobq._job.declared_type import DeclaredType


class Color(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Base:
    number: int = 0


@dataclasses.dataclass
class Loose(Base):
    hidden: int = dataclasses.field(default=0, compare=False)


def always_equal(self, other):
    return True


def loosen(value):
    return Loose(value.number)


def require_declared_order(value):
    assert not isinstance(value, dict) or list(value)[:1] != ["a"]
    return value


TEXTS = ["", "é😀", "a\0", "\ud800", "\ufffd", "NaN", "1e5]", '"\\u0000', "1.5"]
FLOATS = [0.1, 1.5, -0.0, 1e-7, 1e15, 1e16, 1.5e300, math.nan, -math.inf]
LEAVES = [
    (str, TEXTS),
    (int, [0, -1, 10**30, True]),
    (float, FLOATS),
    (Decimal, [Decimal("1.10"), Decimal("1E+30"), Decimal("NaN"), 1.5, 0.1]),
    (Decimal | float | str, [Decimal("1.10"), 0.1, "1"]),
    (bytes, [b"a", b"\xff", b"\0"]),
    (uuid.UUID, [uuid.UUID(int=0x1E5)]),
    (datetime.datetime, [datetime.datetime(2030, 1, 1), datetime.datetime.now(datetime.UTC)]),
    (Color, [Color.RED, "red"]),
    (pathlib.Path, [pathlib.Path("a")]),
    (pydantic.HttpUrl, [pydantic.HttpUrl("https://example.org")]),
    (pydantic.SecretStr, [pydantic.SecretStr("a"), pydantic.SecretStr("")]),
    (Annotated[str, pydantic.AfterValidator(str.upper)], ["A", "a"]),
    (Annotated[Base, pydantic.AfterValidator(loosen)], [Loose(1), Loose(1, 2)]),
    (Annotated[int, pydantic.PlainSerializer(abs)], [1, -1]),
    (Any, [None, {"bb": 1, "a": [1e22]}, (1,), Loose(1, 2), *FLOATS]),
]


def generate(rng, depth):
    """Returns a type, and a function that makes values that mostly have that type."""
    if depth == 0:
        hint, values = rng.choice(LEAVES)
        return hint, lambda: rng.choice(values if rng.random() < 0.9 else rng.choice(LEAVES)[1])
    hint, make = generate(rng, rng.randrange(depth))

    def mapping():
        return {key: make() for key in rng.choice([["bb", "a"], ["a", "bb"], [rng.choice(TEXTS)]])}

    def container():
        validator = rng.choice([pydantic.AfterValidator, pydantic.BeforeValidator])
        checked = validator(require_declared_order)
        return rng.choice(
            [
                (list[hint], lambda: rng.choice([list, list, tuple])([make(), make()])),
                (tuple[hint, ...], lambda: (make(),)),
                (typing.Sequence[hint], lambda: rng.choice([list, tuple])([make()])),
                (hint | None, lambda: rng.choice([make(), None])),
                (dict[str, hint], mapping),
                (dict[int | str, hint], lambda: {1: make(), rng.choice(["1", "b"]): make()}),
                (collections.OrderedDict[str, hint], lambda: collections.OrderedDict(mapping())),
                (Annotated[dict[str, hint], checked], mapping),
                (Annotated[hint, checked], make),
            ]
        )

    def dataclass():
        field = dataclasses.field(compare=rng.random() < 0.7)
        namespace = {"__eq__": always_equal} if rng.random() < 0.2 else {}
        cls = dataclasses.make_dataclass("Data", [("bb", hint, field)], namespace=namespace)
        return cls, lambda: cls(make())

    def named_tuple():
        cls = typing.NamedTuple("Pair", [("bb", hint)])  # noqa: UP014
        if rng.random() < 0.3:
            cls.__eq__ = always_equal
        return cls, lambda: cls(make())

    def model():
        options = rng.choice(
            [{}, {}, {}, {"alias": "x"}, {"serialization_alias": "x"}, {"exclude": True}]
        )
        config = rng.choice([{}, {"extra": "allow"}, {"ser_json_inf_nan": "constants"}])
        namespace = rng.choice([{}, {}, {}, {"__eq__": always_equal}, {"_private": Loose()}])
        cls = type(
            "Model",
            (pydantic.BaseModel,),
            {
                "__annotations__": {"bb": hint, "a": int},
                "bb": pydantic.Field(default_factory=Loose, **options),
                "a": 0,
                "model_config": config,
                **namespace,
            },
        )

        def make_model():
            fields = {"bb": rng.choice([make(), make(), Loose(0, 1)])}
            value = cls.model_construct(**fields, **rng.choice([{}, {"a": 0}, {"c": make()}]))
            if "_private" in namespace:
                value._private = Loose(0, rng.randrange(2))
            return value

        return cls, make_model

    return rng.choice([container, container, dataclass, named_tuple, model, model])()


def verdict(serialize, *arguments):
    """Returns what jsonb would store, down to the types of numbers, or the error."""
    try:
        text = serialize(*arguments)
    except Exception as error:
        return type(error), str(error)
    assert "\\u0000" not in text.replace("\\\\", "")
    return repr(json.loads(text, parse_float=lambda number: Decimal(number).as_tuple()))


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(4))
def test_the_fast_path_agrees_with_the_full_check(seed):
    def check_fully(declared, value, name, mode):
        return declared._check_fully(value, declared._dump(value, name).decode(), name, mode)

    rng, counts = random.Random(seed), collections.Counter()
    for _ in range(300):
        hint, make = generate(rng, rng.randrange(4))
        declared = DeclaredType(hint)
        for _ in range(10):
            value, mode = make(), rng.choice([Mode.PAYLOAD, Mode.STEP])
            expected = verdict(check_fully, declared, value, "v", mode)
            assert verdict(declared.serialize, value, "v", mode) == expected, (hint, value)
            if isinstance(expected, tuple):
                counts["refused"] += 1
                continue
            text = declared.serialize(value, "v", mode)
            counts["fast" if declared._is_certainly_lossless(value, text, mode) else "slow"] += 1
            if not declared.may_have_unset_fields(value, text):
                assert not unset_fields.to_header(value, text), (hint, value)
    assert min(counts[path] for path in ("fast", "slow", "refused")) > 100, counts


def test_ordinary_types_are_not_walked(monkeypatch):
    class Line(pydantic.BaseModel):
        price: Decimal = pydantic.Field(alias="unitPrice", gt=0)
        sku: Annotated[str, pydantic.AfterValidator(str.upper)]
        page: pydantic.HttpUrl | None = None

    class Order(pydantic.BaseModel):
        lines: list[Line]
        extra: dict[str, Any]
        base: Base

    line = Line(unitPrice=Decimal("1.10"), sku="a", page=None)
    order, declared = Order(lines=[line], extra={"a": 0.5}, base=Base()), DeclaredType(Order)
    monkeypatch.setattr(declared_type, "_find_change", pytest.fail)
    text = declared.serialize(order, "payload", Mode.PAYLOAD)
    assert not declared.may_have_unset_fields(order, text)
    assert declared.restore(json.loads(text)) == order
