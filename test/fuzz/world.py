"""A round's database: the state that its sessions share, their history, and the findings."""

import collections
import re
import threading
import time

# kind is crash, error, warning, privileges, verify or hang. history lists the statements so far,
# ending with the offending one.
Finding = collections.namedtuple("Finding", "kind what history")
ID_COLUMNS = "job_id", "enqueue", "open_batch", "enqueue_sql", "run_schedule"


def signature(kind, what):
    """Returns a key for deduplicating findings, which ignores numbers and quoted names."""
    return kind, re.sub(r'"[^"]*"|\d+', "#", what[:200])


class World:
    def __init__(self, db, catalog, findings, seconds, strict=True):
        self.db, self.catalog, self.findings, self.strict = db, catalog, findings, strict
        self.until = time.monotonic() + seconds
        self.jobs = collections.deque(maxlen=1000)  # recently seen (job ID, token) pairs
        self.taken = collections.defaultdict(
            lambda: collections.deque(maxlen=100)
        )  # claimed, unfinished jobs by role
        self.history = []
        self.answers = collections.Counter()  # call counts by (function or relation, SQLSTATE)
        self.lock = threading.Lock()

    def take_ids(self, rows, role):
        """Records job IDs and tokens, so that any session can try them regardless of ownership."""
        for row in rows[:50]:
            job = next((row[name] for name in ID_COLUMNS if row.get(name)), None)
            if type(job) is int:
                pair = (job, row.get("token") or 1)
                self.jobs.append(pair)
                if "token" in row:
                    self.taken[role].append(pair)

    def taken_by(self, role, n):
        """Removes and returns up to n of the jobs that this role has claimed."""
        with self.lock:
            return [self.taken[role].popleft() for _ in range(min(n, len(self.taken[role])))]

    def found(self, kind, what, last=None):
        with self.lock:
            key = signature(kind, what)
            if key not in self.findings:
                self.findings[key] = Finding(
                    kind, what, self.history[: self.history.index(last) + 1 if last else None]
                )
                print("found: %s: %.300s" % (kind, what), flush=True)
