"""Journals that record each client's requests and the responses it received.

Each process writes its own file, with one JSON object per line. There is one write() before each
call and one after it, so nothing is lost when a client is killed with SIGKILL. The reader
reconstructs the transactions and calls, and assigns each an outcome ("fate"):

    c  committed, and acknowledged to the client
    r  definitely rolled back
    u  unknown, because the connection or client died while the commit was in flight
    p  prepared; the marker row shows whether it later committed

A transaction can write a marker row by inserting its ID into stress.tx. We can then always
determine its outcome by looking for that row.

Record types (the "k" field) and their other fields:

    start  role, wall: offset of the wall clock from the monotonic clock used for "t"
    begin  x: transaction number, m: 1 if it writes a marker row
    call   x, c: call number, v: function, a: arguments, auto: 1 in autocommit mode
    ret    c, r: result
    err    c, s: SQLSTATE (null if the connection was lost), e: message
    undo   x, c: first call that is being rolled back to a savepoint
    fin    x, how: the command about to be sent (commit, rollback or prepare)
    gone   x: a disconnect or error had already aborted the transaction before "fin"
    end    x, f: fate
    conn   the client opened a new session

The orchestrator writes other types, such as crash, kill and verify.
"""

import json
import os
import time

INF = float("inf")
# Offset of the wall clock from the monotonic clock. We measure it only once, so that converting
# server timestamps preserves their order. Being preempted between the two readings makes the result
# too small, so take the maximum of several tries.
WALL = max(time.time() - time.monotonic() for _ in range(3))


class Journal:
    """An unbuffered writer for one journal file."""

    def __init__(self, path, role, clock=time.monotonic, wall=WALL):
        self.fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        self.clock = clock
        self.calls = 0
        self.xacts = 0
        self.write("start", role=role, pid=os.getpid(), wall=wall)

    def write(self, kind, **fields):
        fields["k"] = kind
        fields.setdefault("t", round(self.clock(), 6))
        os.write(self.fd, (json.dumps(fields, separators=(",", ":")) + "\n").encode())

    def close(self):
        os.close(self.fd)


class Call:
    """A function call that ran between t0 and t1. t1 is infinite if the client never heard back."""

    __slots__ = (
        "client",
        "n",
        "function",
        "args",
        "t0",
        "t1",
        "result",
        "error",
        "message",
        "answered",
        "undone",
        "xact",
    )

    def __init__(self, client, n, function, args, t0, xact):
        self.client, self.n, self.function, self.args, self.t0, self.xact = (
            client,
            n,
            function,
            args,
            t0,
            xact,
        )
        self.t1 = INF
        self.result = None
        self.error = None  # SQLSTATE, or 'lost' when the connection died
        self.message = None
        self.answered = False  # whether the client received a result
        self.undone = None  # when ROLLBACK TO was sent, if it undid this call

    @property
    def fate(self):
        return "r" if self.undone is not None else self.xact.fate

    @property
    def end(self):
        """The latest time at which the call can have taken effect."""
        return max(self.xact.t1, self.t1)

    def __repr__(self):
        return "%s#%d %s" % (self.client, self.n, self.function)


class Xact:
    __slots__ = ("client", "key", "marker", "calls", "fin", "t0", "t1", "how", "fate", "acked")

    def __init__(self, client, n, t0, marker):
        self.client = client
        self.key = "%s.%s" % (client, n)  # the marker row's ID in stress.tx
        self.marker = marker
        self.calls = []
        self.t0 = t0
        self.fin = None  # when commit or rollback was sent
        self.t1 = INF  # when the client learned the outcome
        self.how = None
        self.fate = None
        self.acked = False  # whether the commit was acknowledged

    @property
    def last_sent(self):
        """When the transaction's last call was sent."""
        return self.calls[-1].t0 if self.calls else self.t0


class Journals:
    """The parsed contents of all journals in a directory."""

    def __init__(self, directory):
        self.xacts = []
        self.events = []  # (client, record) for records that aren't part of a transaction
        self.wall = None
        for name in sorted(os.listdir(directory)):
            if name.endswith(".jsonl"):
                self._read(os.path.join(directory, name), name[: -len(".jsonl")])
        self.calls = [c for x in self.xacts for c in x.calls]

    @staticmethod
    def lines(path):
        with open(path, encoding="utf-8") as f:
            for line in f:
                try:
                    yield json.loads(line)
                except ValueError:
                    if line.endswith("\n"):
                        raise  # only a killed client's last line may be truncated
                    return

    def _read(self, path, client):
        xacts, calls = {}, {}
        for e in self.lines(path):
            kind = e["k"]
            if kind == "start":
                if self.wall is None:
                    self.wall = e["wall"]
            elif kind == "begin":
                xacts[e["x"]] = Xact(client, e["x"], e["t"], bool(e.get("m")))
            elif kind == "call":
                x = xacts.get(e["x"])
                if x is None:
                    x = xacts[e["x"]] = Xact(client, e["x"], e["t"], False)
                if e.get("auto"):
                    x.how, x.fin = "auto", e["t"]
                c = calls[e["c"]] = Call(client, e["c"], e["v"], e["a"], e["t"], x)
                x.calls.append(c)
            elif kind in ("ret", "err"):
                c = calls[e["c"]]
                c.t1 = e["t"]
                if kind == "ret":
                    c.result, c.answered = e["r"], True
                else:
                    c.error, c.message = e["s"] or "lost", e.get("e")
                if c.xact.how == "auto":
                    c.xact.t1 = e["t"] if c.error != "lost" else INF
                    c.xact.fate = "c" if kind == "ret" else "u" if c.error == "lost" else "r"
                    c.xact.acked = kind == "ret"
            elif kind == "undo":
                for c in xacts[e["x"]].calls:
                    if c.n >= e["c"] and c.undone is None:
                        c.undone = e["t"]
            elif kind == "fin":
                xacts[e["x"]].how, xacts[e["x"]].fin = e["how"], e["t"]
            elif kind == "gone":
                # The transaction may have aborted at any time since its last call was sent, because
                # the client may have been slow to read the response.
                xacts[e["x"]].fin = xacts[e["x"]].last_sent
            elif kind == "end":
                x = xacts[e["x"]]
                x.fate = e["f"]
                x.acked = e["f"] == "c"
                x.t1 = e["t"] if e["f"] in "cr" else INF
            else:
                self.events.append((client, e))
        for x in xacts.values():
            if x.fate is None:
                # The client died, so the server rolled back unless a commit was in flight.
                x.fate = "u" if x.how in ("auto", "commit", "prepare") else "r"
            self.xacts.append(x)

    def settle(self, markers):
        """Resolves unknown outcomes using the marker rows.

        Yields (xact, message) for each marker that contradicts what the client was told.
        """
        crashes = [(e["t"], e["t1"]) for e in self.events_of("crash") if "t1" in e]
        for x in self.xacts:
            # Whatever its outcome, the transaction was over by the next server restart.
            x.t1 = min([x.t1] + [t1 for t, t1 in crashes if t > x.t0])
            if not x.marker:
                continue
            there = x.key in markers
            if x.fate in "up":
                if x.fate == "u" and not there:
                    # The session may have died before a stalled client sent COMMIT or PREPARE.
                    x.fin = x.last_sent
                x.fate = "c" if there else "r"
            elif there and x.fate == "r":
                yield x, "rolled back, but its marker row exists"
            elif not there and x.fate == "c":
                yield x, "was acknowledged as committed, but its marker row is missing"

    def events_of(self, kind):
        return [e for _, e in self.events if e["k"] == kind]
