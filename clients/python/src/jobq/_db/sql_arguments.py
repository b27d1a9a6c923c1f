"""Converts options to SQL function arguments."""

from collections.abc import Mapping
from typing import Any

from .values import to_sql_param

# The SQL types of the options and columns that are not text.
_OPTIONS_BY_SQL_TYPE = {
    "interval": (
        *("delay", "timeout", "expires_in", "unique_for", "max_delay", "group_lease", "jitter"),
        *("lease", "backoff_base", "backoff_cap", "rate_interval", "keep_completed", "keep_dead"),
        *("group_rate_interval", "alert_dead_interval", "oldest_ready_age"),
    ),
    "int": (
        *("priority", "cost", "max_attempts", "concurrency", "group_concurrency", "rate_limit"),
        *("rate_burst", "group_rate_limit", "max_payload_bytes", "isolate_above", "alert_dead"),
        "max_jobs",
    ),
    "boolean": ("enabled", "notify", "aging", "keep_payload", "keep_steps", "force"),
    "timestamptz": ("run_at",),
    "jsonb": ("headers", "payload", "has"),
    "bigint": ("batch",),
    "int[]": ("costs",),
    "bigint[]": ("after", "job_ids"),
    "text[]": ("group_keys", "unique_keys", "events", "states", "reset"),
}
_SQL_TYPES = {name: sql_type for sql_type, names in _OPTIONS_BY_SQL_TYPE.items() for name in names}


def option_sql_type(option: str) -> str:
    return _SQL_TYPES.get(option, "text")


def _placeholder(option: str) -> str:
    return f"CAST({{}} AS text)::{option_sql_type(option)}"


def non_null_arguments(options: Mapping[str, Any]) -> tuple[str, list[str | None]]:
    """Like `named_arguments`, but omits the options that are None."""
    return named_arguments({name: value for name, value in options.items() if value is not None})


def named_arguments(options: Mapping[str, Any]) -> tuple[str, list[str | None]]:
    """Returns SQL named arguments with `{}` placeholders, and the matching parameters."""
    sql = "".join(f", {name} => {_placeholder(name)}" for name in options)
    return sql, [
        to_sql_param(name, value, option_sql_type(name)) for name, value in options.items()
    ]


def encode_job_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Encodes a job's options as the JSON object that `jobq._enqueue` and `jobq.spawn` expect."""
    return {
        name: value if name == "headers" else to_sql_param(name, value, option_sql_type(name))
        for name, value in options.items()
        if value is not None
    }
