"""Celery application and benchmark driver for celery.sh.

Each round fills a queue, starts a worker, and measures from a task near the front of the
queue to the last task. CPU time covers the worker, its children and the broker.
"""

import os
import pathlib
import statistics
import subprocess
import sys
import time

import jobq.celery  # noqa: F401
from celery import Celery

RUNS = int(os.environ.get("RUNS", "5"))
TASKS = int(os.environ.get("TASKS", "10000"))
POOLS = os.environ.get("POOLS", "prefork solo").split()
WARM_UP = 200

app = Celery()
app.conf.update(task_acks_late=True, worker_redirect_stdouts=False)


@app.task(name="nothing")
def nothing():
    pass


@app.task(name="milestone")
def milestone():
    print(time.monotonic(), flush=True)


def processor_time(pid):
    """Returns the CPU seconds used by a process and its children, including any that exited."""
    ticks = 0
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = path.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if pid in (int(path.parent.name), int(fields[1])):
            ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def fill(url):
    """Fills the queue from a single producer, and returns its rate in tasks per second."""
    with app.connection_for_write(url) as connection:
        producer = app.amqp.Producer(connection)
        start = time.monotonic()
        for count in (WARM_UP, TASKS):
            for _ in range(count):
                nothing.apply_async(producer=producer)
            milestone.apply_async(producer=producer)
        return (WARM_UP + TASKS) / (time.monotonic() - start)


def turn(url, broker, pool):
    """Runs one round. Returns (tasks run/s, worker us/task, broker us/task, tasks sent/s)."""
    sent = fill(url)
    command = [sys.executable, "-m", "celery", "-q", "-A", "celery_tasks", "-b", url, "worker"]
    options = ["-P", pool, "-c", "2", "--without-mingle", "--without-gossip"]
    with subprocess.Popen(command + options, stdout=subprocess.PIPE) as worker:
        try:
            start, end = [
                (float(worker.stdout.readline()), *map(processor_time, (worker.pid, broker)))
                for _ in range(2)
            ]
        finally:
            worker.terminate()
    seconds, in_worker, in_broker = (b - a for a, b in zip(start, end, strict=True))
    return TASKS / seconds, in_worker / TASKS * 1e6, in_broker / TASKS * 1e6, sent


def main(redis_url, redis_pid, postmaster_pid):
    brokers = {"jobq": ("jobq://", int(postmaster_pid)), "Redis": (redis_url, int(redis_pid))}
    missed = False
    print("pool     broker  tasks/s  worker us  broker us   sent/s")
    for pool in POOLS:
        turns = [[turn(*broker, pool) for broker in brokers.values()] for _ in range(RUNS)]
        for name, own in zip(brokers, zip(*turns, strict=True), strict=True):
            medians = map(statistics.median, zip(*own, strict=True))
            print(f"{pool:8} {name:6}", "{:8.0f} {:10.0f} {:10.0f} {:8.0f}".format(*medians))
        ratios = [ours[0] / theirs[0] for ours, theirs in turns]
        each = ", ".join(f"{ratio:.2f}" for ratio in ratios)
        print(f"{pool:8} ratio  {statistics.median(ratios):8.2f}  ({each})", flush=True)
        missed |= statistics.median(ratios) < 1
    return missed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
