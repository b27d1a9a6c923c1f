"""Keeps one queue whose claims fail, such as a dropped one, from starving the others."""

import time
from collections.abc import Callable, Sequence

from .._log import log
from ..errors import ServerError

MIN_PAUSE = 1.0  # seconds to skip a queue after a failed claim
MAX_PAUSE = 10.0


class QueueStatus:
    """Whether the server is rejecting claims for a queue or pattern."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.last_error: str | None = None  # why the last claim was rejected
        self.retry_at = 0.0  # when to claim again after an error
        self._last_pause = 0.0  # 0 unless the last claim was rejected

    @property
    def keeps_failing(self) -> bool:
        """Whether claims have been failing for so long that the pause has stopped growing."""
        return self._last_pause == MAX_PAUSE

    def record_claim(self) -> None:
        self.last_error, self._last_pause = None, 0.0

    def pause(self, now: float) -> None:
        """Skips the queue after a failed claim, for twice as long each time."""
        self._last_pause = min(max(self._last_pause * 2, MIN_PAUSE), MAX_PAUSE)
        self.retry_at = now + self._last_pause


def pause_failing_queues[Queue: QueueStatus](
    queues: Sequence[Queue], error: ServerError, claim: Callable[[Sequence[Queue]], None]
) -> None:
    """Handles a claim that failed with `error`, by pausing the queues that are at fault.

    `claim` must claim from the given queues without waiting, and call `record_claim` on success.
    Errors that say nothing about the queues are re-raised.
    """
    _find_failing_queues(queues, error, claim)
    # Start the pauses only now, because a long search would outlast them.
    now = time.monotonic()
    for queue in queues:
        if queue.last_error is not None:
            queue.pause(now)


def _find_failing_queues[Queue: QueueStatus](
    queues: Sequence[Queue], error: ServerError, claim: Callable[[Sequence[Queue]], None]
) -> None:
    """Bisects a failed claim, and sets `last_error` for the queues that still fail on their own."""
    if error.sqlstate == "57014":  # a statement_timeout can end a wait
        raise error
    if len(queues) > 1:
        for part in queues[: len(queues) // 2], queues[len(queues) // 2 :]:
            try:
                claim(part)
            except ServerError as part_error:
                _find_failing_queues(part, part_error, claim)
        return
    (queue,) = queues
    problem = f'cannot claim jobs from queue "{queue.name}": {error}'
    if problem != queue.last_error:
        log.error("%s", problem, extra={"queue": queue.name})
    queue.last_error = problem
