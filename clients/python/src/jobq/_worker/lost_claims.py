"""Undoes claims whose response was lost.

This releases their jobs, which would otherwise count a crash when the leases expire.
"""

import os
import time

from .._db.connection import Connection
from .._db.error_class import ErrorClass, classify_error
from .._log import log
from ..errors import ServerError

UNDO_INTERVAL = 0.25  # seconds
# Stop claiming while this many lost claims are still running, so that blocked claims don't pile up
# on the server. A single one may just be stuck on a dead connection.
MAX_LOST_CLAIMS = 2

_UNDO_CLAIM_SQL = "SELECT jobq._undo_claim($1)"


def new_claim_id() -> str:
    """Returns a nonzero ID. It avoids `random`, which workers may have seeded identically."""
    return str(int.from_bytes(os.urandom(7)) + 1)


class LostClaims:
    """The unresolved claims. Only the thread that owns `connection` may call `undo`."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._ids: set[str] = set()
        self._next_undo_at = 0.0

    def is_empty(self) -> bool:
        return not self._ids

    def is_full(self) -> bool:
        return len(self._ids) >= MAX_LOST_CLAIMS

    def add(self, claim_id: str) -> None:
        self._ids.add(claim_id)
        self._next_undo_at = 0.0

    def is_due(self, now: float) -> bool:
        return bool(self._ids) and now >= self._next_undo_at

    def undo(self) -> None:
        """Undoes the claims that have finished, and keeps the others for the next call.

        Raises an error if the server is unavailable.
        """
        try:
            for claim_id in self._ids.copy():
                if self._undo_one(claim_id):
                    self._ids.discard(claim_id)
        finally:
            self._next_undo_at = time.monotonic() + UNDO_INTERVAL

    def _undo_one(self, claim_id: str) -> bool:
        """Returns False if the claim is still running."""
        try:
            rows = self._connection.query(_UNDO_CLAIM_SQL, claim_id)
        except ServerError as error:
            if classify_error(error) is not ErrorClass.REJECTED:
                raise
            log.error("could not release the jobs of a claim whose response was lost: %s", error)
            return True
        return rows[0][0] == "t"

    def clear(self) -> None:
        """Gives up. Any leases will expire."""
        self._ids.clear()
