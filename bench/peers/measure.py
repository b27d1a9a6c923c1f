"""Measures jobq and its peers in turns. peers.sh runs it as: measure.py RESULTS.

The JSON file RESULTS is updated after every measurement, and holds everything that report.py needs.
Measurements that are already in the file are skipped.
"""

import json
import os
import pathlib
import random
import signal
import statistics
import subprocess
import sys
import time

import machine
import psycopg
from process import COMMANDS, PEERS_DIR, Failed, Fleet, Program, cpu_seconds

RUNS = int(os.environ["RUNS"])
SECONDS = float(os.environ["SECS"])
MILLION = int(os.environ["DELAYED"])
GROUPS = 10_000
WAITING = 20_000  # the producer pauses while so many jobs wait
BATCH = 1000
FILL_SECONDS = 15  # time limit for enqueueing the delayed jobs
TIMEOUT = 180  # seconds, for one measurement including its setup
PRODUCERS = 8  # that enqueue one by one
IN_A_ROW = 50  # jobs that such a producer enqueues for each command
FEW_WAITING = 1000  # they pause while so many jobs wait
STEADY_RATE = 400  # jobs per second
STEADY_WORKERS = 4
SLOW_PRODUCERS = 16
FLOODERS = 12  # so many of them enqueue to the busy key
PARTS = os.environ["PARTS"].split()

APPENDFSYNC = {"BullMQ on Redis": "everysec", "BullMQ on Redis (fsync always)": "always"}

# The language, the peer, its name in the tables, and the variants of its settings.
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
    ("node", "bullmq", "BullMQ on Redis (fsync always)", ["default", "tuned"]),
    ("node", "bullmq", "BullMQ on PostgreSQL", ["default", "tuned"]),
    ("node", "insert", "Bare INSERT", ["default"]),
    ("python", "jobq", "jobq", ["default"]),
    ("python", "procrastinate", "Procrastinate", ["default", "tuned", "groups"]),
    ("python", "pgmq", "pgmq", ["default", "tuned", "groups", "groups, round robin"]),
    ("python", "django", "jobq with Django", ["default", "pooled"]),
    ("go", "jobq", "jobq", ["default"]),
    ("go", "river", "River", ["default", "tuned"]),
]


def note(*words):
    print("#", *words, file=sys.stderr, flush=True)


class Peer:
    """One program of one peer with one group of settings, and its results."""

    def __init__(self, language, peer, name, variant):
        self.language, self.peer, self.name, self.variant = language, peer, name, variant
        self.redis = name in APPENDFSYNC
        self.has_worker = peer != "insert"
        self.run = 0
        self.results = {"language": language, "name": name, "variant": variant, "outcomes": {}}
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
            for command in ["flushall"], ["config", "set", "appendfsync", APPENDFSYNC[self.name]]:
                subprocess.run([*REDIS_CLI, *command], check=True, stdout=subprocess.DEVNULL)
        with psycopg.connect("dbname=postgres", autocommit=True) as db:
            db.execute("DROP DATABASE IF EXISTS compare WITH (FORCE)")
            db.execute("CREATE DATABASE compare")
            if slow:
                db.execute("ALTER DATABASE compare SET commit_delay = 4000")
                db.execute("ALTER DATABASE compare SET commit_siblings = 0")
            db.execute("CHECKPOINT")
        program = Program(self.language, self.peer, self.variant, "setup", self.environment)
        try:
            output, _ = program.process.communicate()
        finally:
            program.end()
        if program.process.returncode != 0:
            raise Failed(f"{program.name} failed")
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
        workers = 1 if self.has_worker else 0
        return Fleet(self.language, self.peer, self.variant, self.environment, producers, workers)

    def keep(self, part, **numbers):
        """Records the current run's numbers, replacing any from a failed attempt."""
        others = [one for one in self.results.get(part, []) if one["run"] != self.run]
        self.results[part] = [*others, {"run": self.run, **numbers}]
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
        # Node.js needs a longer warm-up, because each producer runs its own JIT compiler.
        produce_one_by_one(fleet, (2.5 if peer.language == "node" else 0.5) * SECONDS)
        peer.analyze()
        result = measure(peer, fleet, lambda: produce_one_by_one(fleet, SECONDS))
        peer.keep("single", **result)
        if result["rate"] < STEADY_RATE / STEADY_WORKERS:
            return
        if peer.has_worker:
            fleet.start("work", STEADY_WORKERS - 1)
        fleet.until(lambda: not fleet.busy and fleet.done >= fleet.added, 30)
        produce_steadily(fleet, SECONDS / 2)
        result = measure(peer, fleet, lambda: produce_steadily(fleet, 2 * SECONDS))
        # The time of a queue that falls behind is that of other jobs than those that it has done.
        if result["rate"] > 0.8 * STEADY_RATE:
            peer.keep("steady", **result)


def part_rate(peer):
    """An idle queue, then as many jobs as the worker can do."""
    peer.prepare()
    with peer.start() as fleet:
        if peer.has_worker:
            latency(peer, fleet)
        result = measure_rate(peer, fleet)
        drain(fleet, result["rate"])
        peer.keep("rate", **result)


def part_django(peer):
    """One Django worker with a backlog of tasks that each run one query."""
    peer.prepare()
    with peer.start() as fleet:
        fleet.add(BATCH)
        fleet.until(lambda: fleet.done > 0, 60)
        warm_up(peer, fleet)
        peer.keep("django", **measure(peer, fleet, lambda: produce_for(fleet, 2 * SECONDS)))


def part_snapshot(peer):
    """As many jobs as possible while another session keeps an old snapshot."""
    peer.prepare()
    with psycopg.connect("dbname=compare") as old, peer.start() as fleet:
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
        busy = sum(worker.of_first_group for worker in fleet.workers)
        return {"enqueued": fleet.added, "busy": busy, "rate": fleet.done - busy}

    peer.prepare(slow=True)
    with peer.start(SLOW_PRODUCERS) as fleet:
        produce(SECONDS)
        peer.analyze()
        before, after = produce(0.2), produce(3 * SECONDS)
    rates = {name: (after[name] - before[name]) / (3 * SECONDS) for name in after}
    if not peer.has_worker:
        del rates["rate"]
    peer.keep("slow_keys" if keys else "slow", **rates)


def part_slow_keys(peer):
    part_slow(peer, keys=100)


def select(peers):
    """Returns the requested peers that are installed, and jobq in each of their languages."""
    wanted = os.environ["PEERS"].split()
    languages = {peer.language for peer in peers if peer.peer in wanted}
    return [
        peer
        for peer in peers
        if peer.peer in ("jobq", *wanted) and peer.language in languages and peer.is_installed()
    ]


def plan(peers, run):
    """Returns the measurements for one run, as pairs of a function and a peer."""
    django = [p for p in peers if p.peer == "django"]
    insert = [p for p in peers if p.peer == "insert"]
    queues = [p for p in peers if p not in django + insert]

    def having(*variants):
        return [p for p in queues if p.variant in variants]

    jobq = [p for p in having("default") if p.peer == "jobq"]
    fast = jobq + having("tuned")
    # By default River polls less often, which is cheaper under a steady load.
    polling = having("polling") + [p for p in having("default") if p.peer == "river"]
    single = fast + polling + insert
    # Default settings are only worth repeating where they can have the best latency.
    defaults = [p for p in having("default") if p not in jobq]
    defaults = [p for p in defaults if run == 1 or p.redis or p.peer == "graphile-worker"]
    keyed = [p for p in jobq if p.language != "go"]
    keyed += [p for p in queues if p.variant.startswith("groups")]
    parts = [
        ("single", part_single, single),
        ("rate", part_rate, fast + defaults + insert),
        ("groups", part_groups, jobq + having("groups")),
        ("limits", part_limits, having("limits")),
        ("django", part_django, django),
    ]
    if run == 1:
        parts += [
            ("snapshot", part_snapshot, [p for p in fast if not p.redis]),
            ("delayed", part_delayed, [p for p in fast if APPENDFSYNC.get(p.name) != "always"]),
            ("slow", part_slow, [p for p in single if not p.redis]),
            ("slow", part_slow_keys, keyed),
        ]
    # Queues are compared within a language, so each language's measurements run back to back.
    steps = [(part, peer) for name, part, those in parts if name in PARTS for peer in those]
    return sorted(steps, key=lambda step: list(COMMANDS).index(step[1].language))


def time_out(*_):
    raise Failed(f"timed out after {TIMEOUT} seconds")


def attempt(part, peer, run):
    """Runs a measurement unless it has already succeeded. A failure is recorded, not raised."""
    name = f"{part.__name__.removeprefix('part_')}, run {run}"
    outcomes = peer.results["outcomes"]
    if outcomes.get(name) == "ok":
        return
    peer.run = run
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(TIMEOUT)
    try:
        part(peer)
        outcomes[name] = "ok"
    except Exception as error:
        note(f"FAILED: {name}: {peer.title()}: {error!r}; see {PEERS_DIR}/last-errors.log")
        outcomes[name] = str(error)
    finally:
        signal.alarm(0)


def load(path):
    """Returns the saved results, or empty results for a new comparison."""
    options = {"SECS": SECONDS, "DELAYED": MILLION}
    if path.exists():
        saved = json.loads(path.read_text())
        if saved["options"] != options:
            sys.exit(f"error: to resume, use the same options as before: {saved['options']}")
        return saved
    return {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "hardware": machine.hardware(),
        "software": machine.software(),
        "options": options,
        "fill_seconds": FILL_SECONDS,
        "peers": {},
    }


def save(path, results):
    """Replaces the file atomically, so that an interruption cannot destroy earlier results."""
    temporary = path.with_suffix(".tmp")
    temporary.write_text(json.dumps(results, indent=1))
    temporary.replace(path)


def main():
    path = pathlib.Path(sys.argv[1])
    results = load(path)
    results["not_installed"] = (PEERS_DIR / "missing").read_text().splitlines()
    peers = [Peer(*names, variant) for *names, variants in PEERS for variant in variants]
    for peer in peers:
        peer.results = results["peers"].setdefault(peer.title(), peer.results)

    steps = [(*step, run) for run in range(1, RUNS + 1) for step in plan(select(peers), run)]
    if not steps:
        sys.exit("error: nothing to measure; check PARTS and the peers' names")
    start = time.monotonic()
    for finished, (part, peer, run) in enumerate(steps):
        minutes = (time.monotonic() - start) / 60
        note(f"{finished} of {len(steps)} measurements done in {minutes:.1f} minutes")
        if run > 1 and minutes > float(os.environ["MINUTES"]):
            note("reached the time limit; use --resume to run the remaining measurements")
            break
        attempt(part, peer, run)
        save(path, results)


main()
