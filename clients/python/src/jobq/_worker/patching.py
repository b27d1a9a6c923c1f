"""Refuses to run a worker in a process whose threads are monkey-patched into greenlets."""

import queue
import threading


def require_real_threads() -> None:
    """Raises RuntimeError under green threads, where a blocking handler would stop heartbeats."""
    ids = {threading.get_native_id()}
    probe = threading.Thread(target=lambda: ids.add(threading.get_native_id()))
    probe.start()
    probe.join()
    # gevent may patch only the queue module, and its queues don't work across real threads.
    if len(ids) == 1 or queue.SimpleQueue.__module__.startswith("gevent"):
        raise RuntimeError(
            "the worker needs real threads to extend its leases, but gevent or eventlet has patched"
            " this process. Run the worker in a process without monkey-patching"
        )
