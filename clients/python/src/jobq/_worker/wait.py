"""Lets any thread end a statement that is waiting for a job."""

import math
import time
from collections.abc import Sequence

from .lost_claims import new_claim_id
from .results import ResultWriter
from .slots import QueueSlots

INTERRUPT_TIMEOUT = 0.25  # at shutdown, close the connection if a wait outlasts this many seconds


class Wait:
    """A claim or jobq._wait() call in flight, which the results connection can interrupt by ID."""

    def __init__(self, results: ResultWriter, full_queues: Sequence[QueueSlots] = ()) -> None:
        self.id = new_claim_id()
        self.full_queues = full_queues  # those that were left out because they had no capacity
        self._results = results
        self._interrupted_at = math.inf

    @property
    def interrupted(self) -> bool:
        return self._interrupted_at != math.inf

    def interrupt(self) -> None:
        """Makes the statement return as if it had timed out, even if it has yet to be sent."""
        if not self.interrupted:
            self._interrupted_at = time.monotonic()
            self._results.interrupt_wait(self.id)

    def is_interrupt_overdue(self) -> bool:
        """Whether the interrupt has had no effect, say because the other connection is down."""
        return time.monotonic() - self._interrupted_at >= INTERRUPT_TIMEOUT

    def finish(self) -> None:
        self._results.withdraw_interrupt(self.id)
