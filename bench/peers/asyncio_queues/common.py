"""The payloads and settings that all async Python queues share."""

import datetime
import decimal
import json
import os
import uuid
from collections.abc import Awaitable, Callable
from typing import Any

import pydantic

type Enqueue = Callable[[], Awaitable[object]]
type Count = Callable[[], None]

URL = os.environ["PEERS_URL"]
REDIS_URL = os.environ["PEERS_REDIS"]
WORKLOAD = os.environ["PEERS_WORKLOAD"]
SLOTS = int(os.environ["PEERS_SLOTS"])
POOL_SIZE = 10
HAS_ORDERS = WORKLOAD in ("web-order", "order")


class Line(pydantic.BaseModel):
    sku: str
    product_id: uuid.UUID
    quantity: int
    price: decimal.Decimal
    tags: list[str]


class Order(pydantic.BaseModel):
    id: uuid.UUID
    placed_at: datetime.datetime
    email: str
    lines: list[Line]


SMALL: dict[str, Any] = json.loads(os.environ["PEERS_PAYLOAD"])
ORDER = Order(
    id=uuid.uuid4(),
    placed_at=datetime.datetime.now(datetime.UTC),
    email="ada@example.org",
    lines=[
        Line(
            sku=f"SKU-{n}",
            product_id=uuid.uuid4(),
            quantity=n,
            price=decimal.Decimal("19.99"),
            tags=["a", "b"],
        )
        for n in range(20)
    ],
)


def dump() -> str | dict[str, Any]:
    """Returns the payload for another queue. JSON text is the fastest way to pass it a model."""
    return ORDER.model_dump_json() if HAS_ORDERS else SMALL


def load(payload: Any) -> object:
    return Order.model_validate_json(payload) if HAS_ORDERS else payload
