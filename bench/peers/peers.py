"""Lists the queues in the comparison, and prepares their databases."""

import json
import os

import psycopg
from process import HERE, PEERS_DIR, Failed, Program, cpu_seconds, note

from servers import REDIS, addresses, sql

# Each row has the language, the queue, its name in the tables, a variant of its settings, and the
# parts that it runs.
EACH = "single requests burst"
NOOP = [
    ("node", "jobq", "jobq", "default", f"{EACH} rate latency groups snapshot slow"),
    ("node", "graphile-worker", "Graphile Worker", "tuned", f"{EACH} rate latency snapshot slow"),
    ("node", "graphile-worker", "Graphile Worker", "groups", "groups"),
    ("node", "pg-boss", "pg-boss", "tuned", "rate latency snapshot"),
    ("node", "pg-boss", "pg-boss", "polling", f"{EACH} slow"),
    ("node", "pg-boss", "pg-boss", "groups", "groups"),
    ("node", "bullmq", "BullMQ on Redis", "default", "latency"),
    ("node", "bullmq", "BullMQ on Redis", "tuned", f"{EACH} rate"),
    ("node", "bullmq", "BullMQ on Redis (fsync always)", "tuned", f"{EACH} rate"),
    ("node", "bullmq", "BullMQ on PostgreSQL", "tuned", f"{EACH} rate latency"),
    ("node", "bare", "Bare SQL", "default", "single rate"),
    ("python", "jobq", "jobq", "default", "single rate latency groups"),
    ("python", "procrastinate", "Procrastinate", "tuned", "single rate latency"),
    ("python", "procrastinate", "Procrastinate", "groups", "groups"),
    ("python", "pgmq", "pgmq", "tuned", "single rate latency"),
    ("python", "pgmq", "pgmq", "groups", "groups"),
    ("go", "jobq", "jobq", "default", f"{EACH} rate latency"),
    ("go", "river", "River", "default", EACH),
    ("go", "river", "River", "tuned", f"{EACH} rate latency"),
]

# Like NOOP, but the last column lists workloads.
BASIC = "wait insert payload"
ALL = f"{BASIC} progress steps children transaction"
ASYNC = "web gather web-order noop order"
REALISTIC = [
    ("node", "jobq", "jobq", "default", f"{ALL} idle"),
    ("node", "bullmq", "BullMQ on Redis", "no history", f"{BASIC} progress steps children idle"),
    ("node", "bullmq", "BullMQ on Redis (fsync always)", "no history", "steps"),
    ("node", "dbos", "DBOS", "no queue", "steps children"),
    ("node", "bare", "Bare SQL", "default", "transaction"),
    ("python", "jobq", "jobq", "default", ALL),
    ("python", "celery", "Celery on Redis", "tuned", BASIC),
    ("python", "dramatiq", "Dramatiq on Redis", "tuned", BASIC),
    ("python", "dbos", "DBOS", "no queue", "steps"),
    ("python", "bare", "Bare SQL", "default", "transaction"),
    ("asyncio", "jobq", "jobq", "default", ASYNC),
    ("asyncio", "taskiq", "taskiq on Redis", "no history", ASYNC),
    ("asyncio", "saq", "SAQ on Redis", "no history", ASYNC),
    ("asyncio", "arq", "arq on Redis", "no history", ASYNC),
    ("asyncio", "pgqueuer", "PgQueuer", "tuned", ASYNC),
    ("django", "jobq", "jobq", "pooled", "query pooled"),
    ("django", "jobq", "jobq", "persistent", "query"),
    ("django", "jobq", "jobq (reuse_threads)", "pooled", "query"),
    ("django", "jobq", "jobq (reuse_threads)", "persistent", "query"),
    ("django", "celery", "Celery on Redis", "persistent", "query"),
    ("django", "dramatiq", "Dramatiq on Redis", "pooled", "query pooled"),
    ("django", "dramatiq", "Dramatiq on Redis", "persistent", "query"),
    ("django", "django-tasks-db", "django-tasks-db (1 slot)", "persistent", "query"),
    ("go", "jobq", "jobq", "default", ALL),
    ("go", "river", "River", "short cooldown", f"{BASIC} transaction"),
]

# Where each language's program finds the code for a queue.
MODULES = {
    "no-op": {"node": "{}", "python": "with_{}", "go": "{}"},
    "realistic": {
        "node": "workloads/{}",
        "python": "workloads.with_{}",
        "asyncio": "with_{}",
        "django": "workloads.with_django",
        "go": "workloads/{}",
    },
}


class Peer:
    """A combination of queue, language and settings, together with its results."""

    def __init__(self, jobs, language, queue, name, variant, tests):
        self.jobs, self.language, self.queue = jobs, language, queue
        self.name, self.variant, self.tests = name, variant, tests.split()
        self.module = MODULES[jobs][language].format(queue)
        self.redis = "on Redis" in name
        self.has_worker = queue not in ("bare", "dbos")
        self.template = None
        self.run = 0
        self.results = dict(jobs=jobs, language=language, name=name, variant=variant, outcomes={})
        host, port = os.environ["PGHOST"], os.environ["PGPORT"]
        self.environment = {
            "NODE_PATH": PEERS_DIR / "node/node_modules",
            "PYTHONPATH": HERE.resolve().parents[1] / "clients/python/src",
            "PEERS_QUEUE": queue,
            "PEERS_VARIANT": variant,
            "PEERS_BULLMQ": "redis" if self.redis else "postgres",
            "PEERS_REUSE_THREADS": "yes" if "reuse_threads" in name else "",
            "PEERS_PAYLOAD": (HERE.parent / "baselines/payload.json").read_text(),
            "PEERS_URL": f"postgresql://postgres@/compare?host={host}&port={port}",
            "PEERS_DSN": f"host={host} port={port} dbname=compare user=postgres",
            **(addresses("local") if jobs == "realistic" else {}),
        }

    def title(self):
        return f"{self.name} ({self.language}, {self.variant}, {self.jobs})"

    def is_installed(self):
        parts = ["python" if self.language == "django" else self.language]
        if self.redis:
            parts.append("redis")
        return all((PEERS_DIR / f"{part}.done").exists() for part in parts)

    def prepare(self, slow=False, **environment):
        """Creates an empty queue. With `slow`, each PostgreSQL flush takes 3 ms longer."""
        if self.redis:
            REDIS.flushall()
            REDIS.config_set("appendfsync", "always" if "always" in self.name else "everysec")
        sql(
            "postgres",
            "DROP DATABASE IF EXISTS compare WITH (FORCE)",
            f"CREATE DATABASE compare TEMPLATE {self.template or 'template0'}",
        )
        if not self.template:
            self.set_up(environment)
        if slow:
            sql(
                "postgres",
                "ALTER DATABASE compare SET commit_delay = 3000",
                "ALTER DATABASE compare SET commit_siblings = 0",
            )

    def set_up(self, environment):
        """Runs the queue's migrations, and saves the database as a template for later runs."""
        program = Program(self, "setup", environment)
        try:
            output, _ = program.process.communicate()
        finally:
            program.end()
        if program.process.returncode != 0:
            raise Failed(f"{program.name} failed")
        for key, value in json.loads(output).items():
            # Keep existing values, so that we report the pool sizes from the "local" runs.
            self.results.setdefault(key, value)
        if self.queue != "jobq":  # jobq does not run jobs in a copied database
            template = f"peer_{PEERS.index(self)}"
            sql("postgres", f"CREATE DATABASE {template} TEMPLATE compare")
            self.template = template

    def analyze(self):
        """Runs ANALYZE, so that the planner has statistics as it would in production."""
        if not self.redis:
            with psycopg.connect(dbname="compare", autocommit=True) as db:
                tables = db.execute("SELECT relid::regclass FROM pg_stat_user_tables")
                db.execute("ANALYZE " + ", ".join(name for (name,) in tables))

    def server_seconds(self):
        pid = os.environ["REDIS_PID"] if self.redis else os.environ["POSTGRES_PID"]
        return cpu_seconds(pid, children=True)

    def keep(self, part, **numbers):
        """Records the current run's numbers, replacing any from a failed attempt."""
        others = [one for one in self.results.get(part, []) if one["run"] != self.run]
        self.results[part] = [*others, {"run": self.run, **numbers}]
        note(f"{part}: {self.title()}:", ", ".join(f"{k} {v:.5g}" for k, v in numbers.items()))


PEERS = [Peer("realistic", *row) for row in REALISTIC] + [Peer("no-op", *row) for row in NOOP]
