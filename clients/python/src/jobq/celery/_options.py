"""Rejects options meant for other brokers instead of silently ignoring them."""

from __future__ import annotations

import select
import sys
from typing import Any

from .._checks import check_options
from .._producer.queues import QueueOptions

_OWN = ("queue_settings", "low_priority_first")
# kombu reads these for each transport. It also copies the retry policy of a message to the options.
_OF_KOMBU = (
    "body_encoding",
    "callback",
    "connect_retries_timeout",
    "errback",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
    "on_revive",
    "polling_interval",
    "retry_errors",
)
_HINTS = {
    "priority_steps": "With low_priority_first, priority 0 starts first, as with Redis.",
    "queue_order_strategy": "No queue goes before another: use priorities, or separate workers.",
    "visibility_timeout": "A task needs no visibility timeout, because its lease is extended.",
}


def check(client: Any) -> None:
    """Raises an error if the transport cannot do what the connection of kombu asks for."""
    options = client.transport_options
    if unknown := [name for name in options if name not in _OWN + _OF_KOMBU]:
        problem = (
            f"jobq does not know {', '.join(unknown)} in broker_transport_options. Its own options"
            f" are {' and '.join(_OWN)}, and those of the connection belong in the URL."
        )
        raise TypeError(" ".join([problem, *(_HINTS[name] for name in unknown if name in _HINTS)]))
    check_options("queue_settings", options.get("queue_settings", {}), QueueOptions.__annotations__)
    if client.ssl:
        raise TypeError(
            "jobq does not use broker_use_ssl. Put sslmode=verify-full and the other options of"
            " libpq in the URL."
        )
    if not hasattr(select, "poll") and sys.platform != "win32":  # Windows can still send tasks
        raise RuntimeError("jobq needs select.poll, which eventlet removes. Use gevent instead.")
