"""Runs a worker for the jobs defined in the given modules.

Connects using DATABASE_URL or the PG* environment variables. If DJANGO_SETTINGS_MODULE is set, it
sets up Django first.
"""

import argparse
import importlib
import operator
import os
import pkgutil
import re
import signal
import sys
import threading
from collections.abc import Callable, Mapping
from types import ModuleType
from typing import Any

from ._worker.django_setup import set_up_django
from ._worker.logs import configure_default_logging
from ._worker.worker import ABORT_GRACE, Worker
from .errors import Stuck


def _parse_positive_int(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return int(text)


def _parse_queue(text: str) -> tuple[str, int | None]:
    name, equals, jobs = text.rpartition("=")
    return (name, _parse_positive_int(jobs)) if equals else (text, None)


def _parse_byte_size(text: str) -> int:
    size = re.fullmatch(r"([1-9]\d*) ?([kMG]B)?", text)
    if size is None:
        raise argparse.ArgumentTypeError(f"invalid size {text!r}: expected a value such as 500MB")
    return int(size[1]) << 10 * [None, "kB", "MB", "GB"].index(size[2])


def _parse_worker_name(text: str) -> str:
    if not 1 <= len(text.encode()) <= 256:
        raise argparse.ArgumentTypeError("the worker name must be 1 to 256 bytes long")
    return text


def add_worker_arguments(parser: argparse.ArgumentParser) -> None:
    """Adds the command-line options shared by all commands that start a worker."""
    add = parser.add_argument
    add(
        "-q",
        "--queue",
        action="append",
        type=_parse_queue,
        metavar="NAME[=JOBS]",
        help="queue and its concurrency (default: 10); repeatable, and NAME can end with *",
    )
    add("--name", type=_parse_worker_name, help="worker name shown in the dashboard and views")
    add("--health", type=int, metavar="PORT", help="serve HTTP health checks on this port")
    add("--stop-after", type=float, metavar="SECONDS", help="shutdown grace period (default: 25)")
    add(
        "--heartbeat-interval",
        type=float,
        metavar="SECONDS",
        help="how often to renew leases and check for cancellations (default: 10)",
    )
    add(
        "--processes",
        type=_parse_positive_int,
        metavar="N",
        help="run handlers in N child processes",
    )
    add("--prefetch", type=int, metavar="N", help="maximum jobs to prefetch (default: 1000)")
    add("--groups", choices=["big", "small"], help="run only jobs in big groups, or only the rest")
    add(
        "--session-liveness",
        action="store_true",
        help="release this worker's group leases if its connection drops",
    )
    add("--poll", action="store_true", help="poll once a second instead of waiting on the server")
    add("--until-empty", action="store_true", help="exit when no job is ready")
    add("--max-jobs", type=_parse_positive_int, metavar="N", help="exit after N jobs")
    add(
        "--max-memory",
        type=_parse_byte_size,
        metavar="SIZE",
        help="exit if memory exceeds SIZE, e.g. 500MB",
    )


def worker_options(parsed: Mapping[str, Any]) -> dict[str, Any]:
    """Converts parsed command-line options to keyword arguments for `Worker`."""
    names = ["name", "health", "stop_after", "heartbeat_interval", "processes", "prefetch"]
    names += ["until_empty", "max_jobs", "max_memory", "groups", "session_liveness", "poll"]
    options = {name: parsed[name] for name in names if parsed[name] is not None}
    return {**options, "queues": dict(parsed["queue"] or ()) or None}


def run_command(
    worker: Worker,
    *,
    before_imports: Callable[[], None] | None = None,
    after_imports: Callable[[], None] | None = None,
    is_whole_program: bool = True,
) -> None:
    """Runs a worker for a command-line entry point, forcing an exit if a handler is stuck.

    Each child process calls `before_imports` and `after_imports`, so both must be picklable.
    """
    if worker._processes is not None:
        worker._processes.imports.before_imports = before_imports
        worker._processes.imports.after_imports = after_imports
    # Only the main thread can handle signals, but Django's call_command() can run in any thread.
    if threading.current_thread() is not threading.main_thread():
        return worker.run()
    try:
        worker.run_until_signal()
    except Stuck:
        _force_exit_soon(1)
        raise
    if is_whole_program and worker.health()["running"]:
        _force_exit_soon(0)


def _force_exit_soon(status: int) -> None:
    """Python joins executor threads at exit, so a hung handler could block the exit forever."""
    exit_timer = threading.Timer(ABORT_GRACE, os._exit, [status])
    exit_timer.daemon = True
    exit_timer.start()


def _import_module(parser: argparse.ArgumentParser, name: str) -> ModuleType:
    """Imports a module named on the command line, or exits with a usage error if there is none."""
    if name and not name.startswith("."):
        try:
            return importlib.import_module(name)
        except ModuleNotFoundError as error:
            if not f"{name}.".startswith(f"{error.name}."):
                raise  # the module exists, but one of its own imports failed
    parser.error(
        f'cannot find module "{name}": pass a module name, such as myapp.jobs for myapp/jobs.py,'
        " and run the command from your project's root directory"
    )


def _import_object(parser: argparse.ArgumentParser, name: str) -> Any:
    """Imports a MODULE:NAME from the command line, or exits with a usage error if there is none."""
    module_name, colon, attribute = name.partition(":")
    if not colon:
        return pkgutil.resolve_name(name)
    module = _import_module(parser, module_name)
    try:
        return operator.attrgetter(attribute)(module)
    except AttributeError:
        parser.error(f'module "{module_name}" does not define "{attribute}"')


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m jobq",
        description=__doc__,
        epilog="Example: python -m jobq --queue email=20 myapp.jobs",
    )
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="module that defines jobs")
    add_worker_arguments(parser)
    parser.add_argument(
        "--around-job",
        action="append",
        default=[],
        metavar="MODULE:FUNCTION",
        help="middleware to run around every job; repeatable, outermost first",
    )
    parser.add_argument(
        "--lifespan",
        metavar="MODULE:NAME",
        help="startup and cleanup: a function that returns a context manager, or a FastAPI app",
    )
    parsed = parser.parse_args()
    sys.path.insert(0, "")
    set_up_django()
    modules = [_import_module(parser, name) for name in parsed.modules]
    around_job = [_import_object(parser, name) for name in parsed.around_job]
    lifespan = None if parsed.lifespan is None else _import_object(parser, parsed.lifespan)
    configure_default_logging()
    url = os.environ.get("DATABASE_URL", "")
    options = worker_options(vars(parsed))
    worker = Worker(url, jobs=modules, around_job=around_job, lifespan=lifespan, **options)
    # Don't let a SIGTERM that arrives after the worker has stopped kill the process.
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())
    run_command(worker, before_imports=set_up_django, after_imports=configure_default_logging)


if __name__ == "__main__":
    main()
