"""Measures no-op jobs, with producers and workers running at the same time."""

import contextlib
import os
import random
import statistics
import time

import psycopg
from peers import Peer
from process import Failed, Fleet, cpu_seconds

from servers import addresses

SECONDS = float(os.environ["SECS"])
SNAPSHOT_SECONDS = float(os.environ["SNAPSHOT_SECS"])
GROUPS = 10_000
WAITING = 20_000  # backlog size at which the bulk producer pauses
BATCH = 1000
PRODUCERS = 8  # number of single-job producers
IN_A_ROW = 50  # jobs that a single-job producer enqueues per command
FEW_WAITING = 1000  # backlog size at which single-job producers pause
STEADY_RATE = 400  # jobs per second
STEADY_WORKERS = 4
SLOW_PRODUCERS = 16
REQUESTS = 32  # concurrent callers in one process
POOL_SIZE = 10


@contextlib.contextmanager
def running(peer, producers=1, **environment):
    """Runs the producers and one worker."""
    with Fleet(peer) as fleet:
        if peer.has_worker:
            fleet.start("work", **environment)
        fleet.start("produce", producers, **environment)
        fleet.wait_until_ready()
        yield fleet


def produce_for(fleet, seconds, groups=0, each_second=None):
    """Keeps the backlog full for `seconds`. Appends per-second rates to each_second, if given."""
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
    """Fills the backlog up front, so that doing so doesn't inflate a slow peer's cost per job."""
    end = time.monotonic() + 2 * SECONDS
    produce_for(fleet, SECONDS / 2, groups)
    while fleet.next - fleet.done <= WAITING - 2 * BATCH and time.monotonic() < end:
        produce_for(fleet, 0.1, groups)
    peer.analyze()


def measure(peer, fleet, produce):
    """Runs produce(), and returns the jobs per second and the CPU microseconds per job."""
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
    """Keeps all producers busy for `seconds`, pausing whenever the worker falls behind."""
    end = time.monotonic() + seconds
    while (now := time.monotonic()) < end:
        while fleet.free_producers() and fleet.next - fleet.done < FEW_WAITING:
            fleet.add(IN_A_ROW, command="each")
        fleet.listen(end - now)


def produce_steadily(fleet, seconds):
    """Enqueues single jobs with Poisson arrivals, to simulate many independent users."""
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
    """Drains the backlog and checks that every job ran exactly once. Skipped for slow peers."""
    if rate > WAITING / 5:
        fleet.until(lambda: not fleet.busy and fleet.done >= fleet.added, 30)
        time.sleep(0.1)
        fleet.listen(0)
        if fleet.done != fleet.added:
            raise Failed(f"{fleet.added} jobs were enqueued, but {fleet.done} ran")


def latency(peer, fleet):
    """Measures enqueue latency and the delay until the handler starts, on an idle queue."""
    calls, waits = [], []
    # Ignore the first samples, while the worker may still be connecting or JIT-compiling.
    begin = time.monotonic() + 0.5
    end = begin + SECONDS
    while time.monotonic() < end or len(waits) < 3:
        fleet.next += 1
        n = fleet.next
        counts = time.monotonic() > begin
        fleet.producers[0].say("one", n)
        # Sleep instead of reading output, to avoid competing with the measured processes for CPU.
        time.sleep(0.005)
        fleet.until(lambda n=n: n in fleet.sent and n in fleet.started, 40)
        start, returned = fleet.sent[n]
        if counts:
            calls.append((returned - start) / 1e6)
            waits.append(max(0, fleet.started[n] - returned) / 1e6)
        # Let the queue go idle, with jitter so that we don't synchronize with a polling worker.
        pause = time.monotonic() + random.uniform(0.005, 0.01)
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


def single(peer: Peer, fleet: Fleet, seconds: float) -> dict[str, float]:
    """Measures one worker's peak rate, with producers that enqueue one job at a time."""
    # Node.js needs a longer warm-up, because each producer runs its own JIT compiler.
    produce_one_by_one(fleet, (2.5 if peer.language == "node" else 0.5) * SECONDS)
    peer.analyze()
    return measure(peer, fleet, lambda: produce_one_by_one(fleet, seconds))


def part_single(peer):
    """Measures single-job enqueues: first at one worker's peak rate, then under a steady load."""
    peer.prepare()
    with running(peer, PRODUCERS) as fleet:
        result = single(peer, fleet, SECONDS)
        peer.keep("single", **result)
        if result["rate"] < STEADY_RATE / STEADY_WORKERS:
            return
        if peer.has_worker:
            fleet.start("work", STEADY_WORKERS - 1)
            fleet.wait_until_ready()
        fleet.until(lambda: not fleet.busy and fleet.done >= fleet.added, 30)
        produce_steadily(fleet, SECONDS / 2)
        result = measure(peer, fleet, lambda: produce_steadily(fleet, 2 * SECONDS))
        # If the queue fell behind, its CPU time includes unfinished jobs, so discard the result.
        if result["rate"] > 0.8 * STEADY_RATE:
            peer.keep("steady", **result)


def concurrent(peer: Peer, callers: int, setting: str, seconds: float) -> dict[str, float]:
    """Measures single-job enqueues by many callers in one process."""

    def produce(duration: float) -> None:
        end = time.monotonic() + duration
        while (now := time.monotonic()) < end:
            if not fleet.busy and fleet.next - fleet.done < 5 * BATCH:
                fleet.add(BATCH, callers, command="concurrently")
            fleet.listen(end - now)

    peer.prepare(slow=setting == "cloud")
    with running(peer, PEERS_POOL=str(POOL_SIZE), **addresses(setting)) as fleet:
        produce(SECONDS)
        peer.analyze()
        return measure(peer, fleet, lambda: produce(seconds))


def part_concurrent(part: str, callers: int, peer: Peer) -> None:
    local, cloud = (concurrent(peer, callers, where, SECONDS) for where in ("local", "cloud"))
    peer.keep(part, **local, cloud=cloud["rate"])


def part_latency(peer):
    peer.prepare()
    with running(peer) as fleet:
        latency(peer, fleet)


def bulk(peer: Peer, seconds: float) -> dict[str, float]:
    """Measures one worker's peak throughput with bulk enqueueing."""
    peer.prepare()
    with running(peer) as fleet:
        warm_up(peer, fleet)
        result = measure(peer, fleet, lambda: produce_for(fleet, seconds))
        drain(fleet, result["rate"])
        return result


def part_rate(peer):
    peer.keep("rate", **bulk(peer, SECONDS))


def part_snapshot(peer):
    """Measures peak throughput while another session holds an old snapshot."""
    peer.prepare()
    with psycopg.connect("dbname=compare") as old, running(peer) as fleet:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        old.execute("SELECT 1")
        seconds = []
        warm_up(peer, fleet)
        produce_for(fleet, max(1.5, SNAPSHOT_SECONDS), each_second=seconds)
        old.execute("SELECT 1")
    tail = max(1, len(seconds) // 30)
    peer.keep(
        "snapshot",
        first=statistics.mean(seconds[:tail]),
        last=statistics.mean(seconds[-tail:]),
    )


def part_groups(peer):
    """Measures throughput with bulk enqueueing into 10,000 FIFO groups.

    For some peers, a single claim takes seconds. We therefore start and stop the clock just after
    jobs complete, since a fixed window might contain no completions at all.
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
    """Measures single-job enqueues with slow WAL flushes and unthrottled producers."""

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
