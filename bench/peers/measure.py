"""Measures the peers and jobq in turns, and writes what it has found to a JSON file. peers.sh starts it."""

import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import time

import psycopg
from process import Failed, Fleet, Program, cpu_seconds

RUNS = int(os.environ["RUNS"])
SECONDS = float(os.environ["SECS"])
MILLION = int(os.environ["DELAYED"])
GROUPS = 10_000
WAITING = 20_000  # the producer pauses while so many jobs wait
BATCH = 1000
FILL_SECONDS = 30  # so long, at most, the producer adds delayed jobs
PRODUCERS = 8  # that enqueue one by one
IN_A_ROW = 50  # jobs that such a producer enqueues for each command
FEW_WAITING = 1000  # they pause while so many jobs wait
STEADY_RATE = 400  # jobs per second
STEADY_WORKERS = 4
SLOW_PRODUCERS = 16
FLOODERS = 12  # so many of them enqueue to the busy key
PARTS = os.environ["PARTS"].split()

# The language, the peer, the name in the tables, its variants beside default and tuned, and the server if not PostgreSQL.
PEERS = [
    ("node", "jobq", "jobq", ["default", "limits"]),
    ("node", "graphile-worker", "Graphile Worker", ["default", "tuned", "groups"]),
    (
        "node",
        "pg-boss",
        "pg-boss",
        ["default", "tuned", "groups", "limits", "polling", "groups, polling"],
    ),
    ("node", "bullmq", "BullMQ on Redis", ["default", "tuned"]),
    ("node", "bullmq", "BullMQ on PostgreSQL", ["default", "tuned"]),
    ("python", "jobq", "jobq", ["default"]),
    ("python", "procrastinate", "Procrastinate", ["default", "tuned", "groups"]),
    ("python", "pgmq", "pgmq", ["default", "tuned", "groups", "groups, round robin"]),
    ("go", "jobq", "jobq", ["default"]),
    ("go", "river", "River", ["default", "tuned"]),
]


def note(*words):
    print("#", *words, file=sys.stderr, flush=True)


class Peer:
    """One program of one peer with one group of settings, and its results."""

    def __init__(self, language, peer, name, variant):
        self.language, self.peer, self.name, self.variant = language, peer, name, variant
        self.redis = name == "BullMQ on Redis"
        self.results = {"language": language, "name": name, "variant": variant}
        self.environment = {
            "NODE_PATH": os.environ["PEERS_DIR"] + "/node/node_modules",
            "PYTHONDONTWRITEBYTECODE": "1",
            "PEERS_BULLMQ": "redis" if self.redis else "postgres",
            "PEERS_REDIS": os.environ["PEERS_SOCKET"] + "/redis",
            "PEERS_PAYLOAD": (
                pathlib.Path(__file__).parents[1] / "baselines/payload.json"
            ).read_text(),
            "PEERS_URL": f"postgresql://postgres@/compare?host={os.environ['PGHOST']}",
            "PEERS_DSN": f"host={os.environ['PGHOST']} port=5432 dbname=compare user=postgres",
        }

    def title(self):
        return f"{self.name} ({self.language}, {self.variant})"

    def is_installed(self):
        parts = [self.language, "redis"] if self.redis else [self.language]
        return all(pathlib.Path(os.environ["PEERS_DIR"], f"{part}.done").exists() for part in parts)

    def prepare(self, slow=False):
        """An empty database, or an empty Redis, with what the peer creates in it."""
        if self.redis:
            subprocess.run([*REDIS_CLI, "flushall"], check=True, stdout=subprocess.DEVNULL)
        with psycopg.connect("dbname=postgres", autocommit=True) as db:
            db.execute("DROP DATABASE IF EXISTS compare WITH (FORCE)")
            db.execute("CREATE DATABASE compare")
            if slow:
                db.execute("ALTER DATABASE compare SET commit_delay = 4000")
                db.execute("ALTER DATABASE compare SET commit_siblings = 0")
            db.execute("CHECKPOINT")
        program = Program(self.language, self.peer, self.variant, "setup", self.environment)
        output, _ = program.process.communicate(timeout=60)
        if program.process.returncode != 0:
            raise Failed(f"{program.name} has failed; see {program.log.name}")
        self.results.update(json.loads(output))

    def analyze(self):
        """Gives the planner the statistics that it has in a queue which has been in use for a while."""
        if not self.redis:
            with psycopg.connect("dbname=compare", autocommit=True) as db:
                db.execute("ANALYZE")

    def server_seconds(self):
        pid = os.environ["REDIS_PID"] if self.redis else os.environ["POSTGRES_PID"]
        return cpu_seconds(pid, children=True)

    def start(self, producers=1):
        return Fleet(self.language, self.peer, self.variant, self.environment, producers)

    def keep(self, part, **numbers):
        self.results.setdefault(part, []).append(numbers)
        note(
            f"{part}: {self.title()}: {', '.join(f'{k} {v:.4g}' for k, v in numbers.items() if not isinstance(v, list))}"
        )


REDIS_CLI = os.environ["REDIS_CLI"].split()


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
    end = time.monotonic() + 4
    produce_for(fleet, 1, groups)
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
    before = {who: read() for who, read in watched.items()}
    done, start = fleet.done, time.monotonic()
    produce()
    jobs, seconds = fleet.done - done, time.monotonic() - start
    costs = {who: 1e6 * (read() - before[who]) / max(jobs, 1) for who, read in watched.items()}
    return {"rate": jobs / seconds, **(costs if jobs >= 20 else {})}


def measure_rate(peer, fleet, groups=0):
    """Does the same for jobs that are enqueued in batches."""
    warm_up(peer, fleet, groups)
    return measure(peer, fleet, lambda: produce_for(fleet, SECONDS, groups))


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
            raise Failed(
                f"{fleet.workers[0].name}: {fleet.added} jobs were added, but {fleet.done} ran"
            )


def latency(peer, fleet):
    """One job at a time, while nothing else happens: how long the call takes, and how long after it the handler starts."""
    calls, waits = [], []
    begin = (
        time.monotonic() + 0.5
    )  # at first, the worker may still connect or compile, so that does not count
    end = begin + 2 * SECONDS
    while time.monotonic() < end or len(waits) < 3:
        fleet.next += 1
        n = fleet.next
        counts = time.monotonic() > begin
        fleet.producers[0].say("one", n)
        time.sleep(0.005)  # what listens here would take a processor from those who are measured
        fleet.until(lambda n=n: n in fleet.sent and n in fleet.started, 40)
        fleet.added += 1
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
    with peer.start(PRODUCERS) as fleet:
        produce_one_by_one(fleet, 2.5 * SECONDS)  # each of the producers has its own JIT compiler
        peer.analyze()
        result = measure(peer, fleet, lambda: produce_one_by_one(fleet, SECONDS))
        peer.keep("single", **result)
        if result["rate"] < STEADY_RATE / STEADY_WORKERS:
            return
        fleet.start("work", STEADY_WORKERS - 1)
        fleet.until(lambda: not fleet.busy and fleet.done >= fleet.added, 30)
        produce_steadily(fleet, 1)
        result = measure(peer, fleet, lambda: produce_steadily(fleet, 2 * SECONDS))
        # The time of a queue that falls behind is that of other jobs than those that it has done.
        if result["rate"] > 0.8 * STEADY_RATE:
            peer.keep("steady", **result)


def part_rate(peer):
    """An idle queue, then as many jobs as the worker can do."""
    peer.prepare()
    with peer.start() as fleet:
        latency(peer, fleet)
        result = measure_rate(peer, fleet)
        peer.keep("rate", **result)
        drain(fleet, result["rate"])


def part_snapshot(peer):
    """As many jobs as possible while another session keeps an old snapshot."""
    peer.prepare()
    with psycopg.connect("dbname=compare") as old, peer.start() as fleet:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        old.execute("SELECT 1")
        seconds = []
        warm_up(peer, fleet)
        produce_for(fleet, 6 * SECONDS, each_second=seconds)
        old.execute("SELECT 1")
    tail = max(1, int(SECONDS))
    peer.keep(
        "snapshot",
        first=statistics.mean(seconds[:tail]),
        last=statistics.mean(seconds[-tail:]),
        seconds=seconds,
    )


def part_delayed(peer):
    """As many jobs as possible beside a million that are due tomorrow."""
    peer.prepare()
    with peer.start() as fleet:
        start = time.monotonic()
        while fleet.added < MILLION and time.monotonic() < start + FILL_SECONDS:
            fleet.add(5 * BATCH, command="delayed")
            fleet.until(lambda: not fleet.busy, 60)
        delayed, seconds = fleet.added, time.monotonic() - start
        fleet.added = fleet.next = 0
        if not peer.redis:
            with psycopg.connect("dbname=compare", autocommit=True) as db:
                db.execute("VACUUM ANALYZE")
                db.execute("CHECKPOINT")
        peer.keep("delayed", **measure_rate(peer, fleet), delayed=delayed, filled=delayed / seconds)


def part_groups(peer):
    """The same with 10,000 groups, each of which runs its jobs in their order.

    One claim of some peers takes seconds here. So the measurement begins and ends when jobs have
    just been done, or else it might count none.
    """

    def produce(seconds):
        produce_for(fleet, seconds, GROUPS)
        done, end = fleet.done, time.monotonic() + 60
        while fleet.done == done and time.monotonic() < end:
            produce_for(fleet, 0.01, GROUPS)

    peer.prepare()
    with peer.start() as fleet:
        warm_up(peer, fleet, GROUPS)
        produce(SECONDS)
        result = measure(peer, fleet, lambda: produce(2 * SECONDS))
        peer.keep("groups", **result, disorder=fleet.workers[0].disorder)


def part_limits(peer):
    """The same with few keys and with many, each of which may run three jobs at a time."""
    rates = {}
    for name, keys in ("few", 10), ("many", GROUPS):
        peer.prepare()
        with peer.start() as fleet:
            rates[name] = measure_rate(peer, fleet, keys)["rate"]
    peer.keep("limits", **rates)


def part_slow(peer, keys=0):
    """Jobs one by one with a flush of 4 ms, from producers that never pause."""

    def produce(seconds):
        end = time.monotonic() + seconds
        while (now := time.monotonic()) < end:
            for producer in fleet.free_producers():
                floods = keys and producer in fleet.producers[:FLOODERS]
                fleet.add(4, 1 if floods else keys, "each", producer)
            fleet.listen(end - now)
        busy = fleet.workers[0].of_first_group
        return {"enqueued": fleet.added, "busy": busy, "rate": fleet.done - busy}

    peer.prepare(slow=True)
    with peer.start(SLOW_PRODUCERS) as fleet:
        produce(SECONDS)
        peer.analyze()
        before, after = produce(0.2), produce(3 * SECONDS)
    rates = {name: (after[name] - before[name]) / (3 * SECONDS) for name in after}
    peer.keep("slow_keys" if keys else "slow", **rates)


def main():
    wanted = os.environ["PEERS"].split()
    peers = [
        Peer(language, peer, name, variant)
        for language, peer, name, variants in PEERS
        for variant in variants
        if peer == "jobq" or peer in wanted or name in wanted
    ]
    peers = [peer for peer in peers if peer.is_installed()]
    languages = {peer.language for peer in peers if peer.peer != "jobq"}
    peers = [peer for peer in peers if peer.language in languages]
    fast = [
        peer for peer in peers if peer.variant == ("default" if peer.peer == "jobq" else "tuned")
    ]

    def having(*variants):
        return [peer for peer in peers if peer.variant in variants]

    # By default River polls less often, which is cheaper under a steady load.
    single = [peer for peer in peers if peer in fast or peer.peer == "river"]
    keyed = [p for p in fast if p.peer == "jobq" and p.language != "go"]
    keyed += [p for p in peers if p.variant.startswith("groups")]
    plan = [
        ("single", part_single, single, RUNS),
        ("rate", part_rate, having("default", "tuned"), RUNS),
        ("groups", part_groups, [p for p in fast if p.peer == "jobq"] + having("groups"), RUNS),
        ("limits", part_limits, having("limits"), RUNS),
        ("snapshot", part_snapshot, [peer for peer in fast if not peer.redis], 1),
        ("delayed", part_delayed, fast, 1),
        ("slow", part_slow, [p for p in single if not p.redis] + having("polling"), 1),
        ("slow", lambda peer: part_slow(peer, keys=100), keyed, 1),
    ]
    for name, part, those, runs in plan:
        for _ in range(runs if name in PARTS else 0):
            for peer in those:
                try:
                    part(peer)
                except (Failed, subprocess.TimeoutExpired) as error:
                    note(f"{name}: {peer.title()}: {error}")
                    peer.results.setdefault("errors", []).append(f"{name}: {error}")
    pathlib.Path(sys.argv[1]).write_text(json.dumps([peer.results for peer in peers], indent=1))


main()
