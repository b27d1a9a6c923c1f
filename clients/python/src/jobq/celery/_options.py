"""Rejects options meant for other brokers instead of silently ignoring them."""

import select
import sys
from typing import Any

from .._checks import check_options
from .._db.queue_settings import QueueOptions

_JOBQ_OPTIONS = ("queue_settings", "low_priority_first")
# Options that kombu reads for every transport, or copies in from a message's retry policy.
_KOMBU_OPTIONS = (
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
_OPTION_HINTS = {
    "priority_steps": "Set low_priority_first to run priority 0 first, as with Redis.",
    "queue_order_strategy": "Queues are not ranked: use task priorities or separate workers.",
    "visibility_timeout": "Remove visibility_timeout: the worker renews leases automatically.",
}


def check(client: Any) -> None:
    """Raises an error if the kombu connection's configuration is not supported."""
    options = client.transport_options
    if unknown := [name for name in options if name not in _JOBQ_OPTIONS + _KOMBU_OPTIONS]:
        problem = (
            f"unknown broker_transport_options: {', '.join(unknown)}. The jobq transport accepts"
            f" {' and '.join(_JOBQ_OPTIONS)}. Put connection options in the broker URL."
        )
        raise TypeError(
            " ".join([problem, *(_OPTION_HINTS[name] for name in unknown if name in _OPTION_HINTS)])
        )
    check_options("queue_settings", options.get("queue_settings", {}), QueueOptions.__annotations__)
    if client.ssl:
        raise TypeError(
            "jobq does not support broker_use_ssl. Put sslmode=verify-full and other libpq options"
            " in the broker URL."
        )
    if not hasattr(select, "poll") and sys.platform != "win32":  # Windows can still send tasks
        raise RuntimeError("jobq needs select.poll, which eventlet removes. Use gevent instead.")
