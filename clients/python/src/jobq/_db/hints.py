"""Hints for errors that PostgreSQL raises before any jobq code runs.

The drivers already include the server's own detail and hint in their messages.
"""

from typing import Any

from ..errors import sqlstate

CONNECTION_HINT = (
    "Check that PostgreSQL is running, and that the database URL has the right"
    " host, port, database, user and password."
)

# Keyed by SQLSTATE.
SETUP_HINTS = {
    "3F000": "Run CREATE EXTENSION jobq in this database, or check the database URL.",
    "42P01": "If jobq is not installed in this database, run CREATE EXTENSION jobq.",
    "42501": (
        "Ask the queue's owner to give this role access with jobq.grant_queue()."
        " Creating queues also requires EXECUTE on jobq.create_queue()."
    ),
}


def add_hint(error: Exception) -> None:
    """Appends a setup hint to the message in place, preserving the error's type and attributes."""
    hint = SETUP_HINTS.get(sqlstate(error) or "")
    if hint and error.args and not _server_explained(error):
        error.args = (f"{error.args[0]}\nHINT: {hint}", *error.args[1:])


def _server_explained(error: Any) -> bool:
    """Whether the server sent a detail or a hint with this error, which an ORM may have wrapped."""
    while error is not None:
        if hasattr(error, "diag"):  # psycopg
            return bool(error.diag.message_detail or error.diag.message_hint)
        if hasattr(error, "hint"):  # asyncpg
            return bool(error.detail or error.hint)
        error = error.__cause__
    return False
