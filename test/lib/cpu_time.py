"""Run a command, and write the CPU seconds that it and its descendants used to a file.

    cpu_time.py FILE COMMAND...

The shell's `time` would miss the servers, because pg_ctl exits and leaves them to init. We become
their parent instead, so the kernel adds their CPU time to ours when they exit. The caller must
signal the whole process group, as timeout(1) does.
"""

import ctypes
import os
import signal
import subprocess
import sys
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36


def run(command: list[str]) -> int:
    """Run the command, reaping its orphans meanwhile, and return its exit status as a shell would."""
    # This fails under qemu-user, which only means that the servers aren't counted.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
    # Stay until the command has cleaned up. Unlike SIG_IGN, a handler is not inherited.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    child = subprocess.Popen(command)
    while True:
        pid, status = os.wait()
        if pid == child.pid:
            code = child.returncode = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code


def main() -> int:
    status = run(sys.argv[2:])
    used = os.times()
    Path(sys.argv[1]).write_text(f"{used.children_user + used.children_system:.0f}\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
