"""Ends a child process if its worker cannot do that, because it is frozen.

While a job runs, the worker says again and again how long it may still run. The watchdog that hears
this is a small process in the group of the child. A thread would need the GIL, which the handler
may keep.
"""

from __future__ import annotations

import contextlib
import os
import struct
import subprocess
import sys

LEAST = 1.0  # seconds: a worker that is not silent for so long aborts and kills the handler itself
MOST = 1e8  # seconds that select() can wait everywhere

# It imports nothing of jobq or the application. Only the newest time counts.
_PROGRAM = f"""\
import os, select, signal, struct
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
left = {MOST}
while select.select([0], [], [], left)[0] and (times := os.read(0, 4096)):
    (left,) = struct.unpack("d", times[-8:])
os.killpg(0, signal.SIGKILL)
"""


class Watchdog:
    def __init__(self, group: int) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-S", "-P", "-c", _PROGRAM],
            stdin=subprocess.PIPE,
            process_group=group,
        )
        assert self._process.stdin is not None
        self._pipe = self._process.stdin.fileno()
        os.set_blocking(self._pipe, False)

    def feed(self, left: float = MOST) -> None:
        """Has the group killed after these seconds, unless another call comes first."""
        with contextlib.suppress(OSError):  # it has been killed or stopped
            os.write(self._pipe, struct.pack("d", min(max(left, LEAST), MOST)))

    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def close(self) -> None:
        self._pipe = -1
        with self._process:
            self._process.kill()
