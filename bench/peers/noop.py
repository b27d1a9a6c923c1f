"""Measures no-op jobs, with producers and workers running at the same time."""

import contextlib
import os
import random
import statistics
import time

import psycopg
from process import Failed, Fleet, cpu_seconds

SECONDS = float(os.environ["SECS"])
GROUPS = 10_000
WAITING = 20_000  # the producer pauses while so many jobs wait
BATCH = 1000
PRODUCERS = 8  # that enqueue one by one
IN_A_ROW = 50  # jobs that such a producer enqueues for each command
FEW_WAITING = 1000  # they pause while so many jobs wait
STEADY_RATE = 400  # jobs per second
STEADY_WORKERS = 4
SLOW_PRODUCERS = 16


@contextlib.contextmanager
def running(peer, producers=1):
    """Runs the producers and one worker."""
    with Fleet(peer) as fleet:
        if peer.has_worker:
            fleet.start("work")
        fleet.start("produce", producers)
        fleet.wait_until_ready()
        yield fleet


def produce_for(fleet, seconds, groups=0, each_second=None):
    """Keeps jobs waiting for so long, and notes how many were done in each second."""
    begin = time.monotonic()
    last, done = begin, fleet.done
    while (now := time.monotonic()) < begin + seconds:
        if not fleet.busy and fleet.next - fleet.done <= WAITING - BATCH:
            fleet.add(BATCH, groups)
        fleet.listen(min(0.05, begin + seconds - now))
        if each_second is not None and time.monotonic() >= last + 1:
            each_second.append((fleet.done - done) / (time.monotonic() - last))
            last, done = time.monotonic(), fleet.done


def warm_up(peer, fleet, groups=0):
    """Until the queue is full: what a slow worker costs shall not include 20,000 jobs that only the producer has seen."""
    end = time.monotonic() + 2 * SECONDS
    produce_for(fleet, SECONDS / 2, groups)
    while fleet.next - fleet.done <= WAITING - 2 * BATCH and time.monotonic() < end:
        produce_for(fleet, 0.1, groups)
    peer.analyze()


def measure(peer, fleet, produce):
    """The jobs per second while produce() runs, and the processor time per job in microseconds."""
    watched = {
        "worker": lambda: sum(cpu_seconds(one.process.pid) for one in fleet.workers),
        "producer": lambda: sum(cpu_seconds(one.process.pid) for one in fleet.producers),
        "server": peer.server_seconds,
    }
    if not peer.has_worker:
        del watched["worker"]
    before = {who: read() for who, read in watched.items()}
    done, start = fleet.done, time.monotonic()
    produce()
    jobs, seconds = fleet.done - done, time.monotonic() - start
    costs = {who: 1e6 * (read() - before[who]) / max(jobs, 1) for who, read in watched.items()}
    return {"rate": jobs / seconds, **(costs if jobs >= 20 else {})}


def produce_one_by_one(fleet, seconds):
    """Keeps all producers busy for so long, unless the worker is behind."""
    end = time.monotonic() + seconds
    while (now := time.monotonic()) < end:
        while fleet.free_producers() and fleet.next - fleet.done < FEW_WAITING:
            fleet.add(IN_A_ROW, command="each")
        fleet.listen(end - now)


def produce_steadily(fleet, seconds):
    """Enqueues single jobs at random times, as the requests of many users do."""
    due = time.monotonic()
    end = due + seconds
    while (now := time.monotonic()) < end:
        if not fleet.free_producers():
            fleet.listen(end - now)
        elif now < due:
            fleet.listen(due - now)
        else:
            fleet.add(1, command="each")
            due += random.expovariate(STEADY_RATE)


def drain(fleet, rate):
    """The jobs that still wait run too: each exactly once. Slow peers are not waited for."""
    if rate > WAITING / 5:
        fleet.until(lambda: not fleet.busy and fleet.done >= fleet.added, 30)
        time.sleep(0.1)
        fleet.listen(0)
        if fleet.done != fleet.added:
            raise Failed(f"{fleet.added} jobs were enqueued, but {fleet.done} ran")


def latency(peer, fleet):
    """One job at a time, while nothing else happens: how long the call takes, and how long after it the handler starts."""
    calls, waits = [], []
    begin = (
        time.monotonic() + 0.5
    )  # at first, the worker may still connect or compile, so that does not count
    end = begin + SECONDS
    while time.monotonic() < end or len(waits) < 3:
        fleet.next += 1
        n = fleet.next
        counts = time.monotonic() > begin
        fleet.producers[0].say("one", n)
        time.sleep(0.005)  # what listens here would take a processor from those who are measured
        fleet.until(lambda n=n: n in fleet.sent and n in fleet.started, 40)
        start, returned = fleet.sent[n]
        if counts:
            calls.append((returned - start) / 1e6)
            waits.append(max(0, fleet.started[n] - returned) / 1e6)
        pause = time.monotonic() + random.uniform(
            0.005, 0.01
        )  # the queue is idle again, and no poll is in step
        while time.monotonic() < pause:
            fleet.listen(pause - time.monotonic())
    waits.sort()
    peer.keep(
        "latency",
        call=statistics.median(calls),
        total=statistics.median(calls) + statistics.median(waits),
        p50=statistics.median(waits),
        p99=waits[min(len(waits) - 1, int(len(waits) * 0.99))],
        samples=len(waits),
    )


def part_single(peer):
    """Jobs that are enqueued one by one: as many as one worker can do, then a steady load."""
    peer.prepare()
    with running(peer, PRODUCERS) as fleet:
        # Node.js needs a longer warm-up, because each producer runs its own JIT compiler.
        produce_one_by_one(fleet, (2.5 if peer.language == "node" else 0.5) * SECONDS)
        peer.analyze()
        result = measure(peer, fleet, lambda: produce_one_by_one(fleet, SECONDS))
        peer.keep("single", **result)
        if result["rate"] < STEADY_RATE / STEADY_WORKERS:
            return
        if peer.has_worker:
            fleet.start("work", STEADY_WORKERS - 1)
            fleet.wait_until_ready()
        fleet.until(lambda: not fleet.busy and fleet.done >= fleet.added, 30)
        produce_steadily(fleet, SECONDS / 2)
        result = measure(peer, fleet, lambda: produce_steadily(fleet, 2 * SECONDS))
        # The time of a queue that falls behind is that of other jobs than those that it has done.
        if result["rate"] > 0.8 * STEADY_RATE:
            peer.keep("steady", **result)


def part_latency(peer):
    peer.prepare()
    with running(peer) as fleet:
        latency(peer, fleet)


def part_rate(peer):
    """Bulk enqueueing, with as many jobs as the worker can run."""
    peer.prepare()
    with running(peer) as fleet:
        warm_up(peer, fleet)
        result = measure(peer, fleet, lambda: produce_for(fleet, SECONDS))
        drain(fleet, result["rate"])
        peer.keep("rate", **result)


def part_snapshot(peer):
    """As many jobs as possible while another session keeps an old snapshot."""
    peer.prepare()
    with psycopg.connect("dbname=compare") as old, running(peer) as fleet:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        old.execute("SELECT 1")
        seconds = []
        warm_up(peer, fleet)
        produce_for(fleet, max(1.5, 6 * SECONDS), each_second=seconds)
        old.execute("SELECT 1")
    tail = max(1, int(SECONDS))
    peer.keep(
        "snapshot",
        first=statistics.mean(seconds[:tail]),
        last=statistics.mean(seconds[-tail:]),
    )


def part_groups(peer):
    """Bulk enqueueing with 10,000 groups, each of which runs its jobs in their order.

    One claim of some peers takes seconds here. So the measurement begins and ends when jobs have
    just been done, or else it might count none.
    """

    def produce(seconds):
        produce_for(fleet, seconds, GROUPS)
        done, end = fleet.done, time.monotonic() + 60
        while fleet.done == done and time.monotonic() < end:
            produce_for(fleet, 0.01, GROUPS)

    peer.prepare()
    with running(peer) as fleet:
        warm_up(peer, fleet, GROUPS)
        produce(SECONDS)
        result = measure(peer, fleet, lambda: produce(2 * SECONDS))
        peer.keep("groups", **result, disorder=fleet.workers[0].disorder)


def part_slow(peer):
    """Jobs one by one with a slow flush, from producers that never pause."""

    def produce(seconds):
        end = time.monotonic() + seconds
        while (now := time.monotonic()) < end:
            while fleet.free_producers():
                fleet.add(4, command="each")
            fleet.listen(end - now)
        return {"enqueued": fleet.added, "rate": fleet.done}

    peer.prepare(slow=True)
    with running(peer, SLOW_PRODUCERS) as fleet:
        produce(SECONDS)
        peer.analyze()
        before, after = produce(0.2), produce(2 * SECONDS)
    peer.keep("slow", **{name: (after[name] - before[name]) / (2 * SECONDS) for name in after})
