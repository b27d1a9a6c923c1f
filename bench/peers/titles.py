"""Display names for the comparison page, and the layout of its summary table."""

LANGUAGES = {
    "node": "Node.js",
    "python": "Python",
    "asyncio": "Async Python",
    "django": "Django",
    "go": "Go",
}
SETTINGS = {"local": "Local", "cloud": "Cloud"}
WORKLOADS = {
    "wait": "20 ms wait",
    "idle": "Beside an empty queue",
    "insert": "Insert",
    "progress": "Log and progress",
    "steps": "Three steps",
    "children": "Ten children",
    "payload": "25 kB payload",
    "transaction": "Transactional insert",
    "query": "Django task",
    "web": "Enqueue from 32 requests",
    "gather": "Enqueue with `gather`",
    "web-order": "Enqueue orders from 32 requests",
    "noop": "Run no-op jobs",
    "order": "Run orders",
}
BARE = "Bare SQL"

SUMMARY_QUEUES = ["jobq", "Graphile Worker", "pg-boss", "BullMQ on Redis"]
SUMMARY_ROWS = [
    ("No-op jobs per second, enqueued by 32 concurrent requests", "requests", "rate", ""),
    ("The same, with `Promise.all` over 1,000 enqueues", "burst", "rate", ""),
    ("The same, enqueued one by one from 8 processes", "single", "rate", ""),
    ("Latency from calling `enqueue` to job start, in an idle queue", "latency", "total", " ms"),
    ("Server CPU time per job, at 400 no-op jobs per second", "steady", "server", " µs"),
    ("No-op jobs per second, enqueued 1,000 at a time", "rate", "rate", ""),
    ("The same, in 10,000 ordered groups", "groups", "rate", ""),
    ("Jobs per second with three workflow steps", "local steps", "rate", ""),
    ("Jobs per second with a 25 kB payload", "local payload", "rate", ""),
]


def label(peer):
    if peer["name"] in ("jobq", BARE) and peer["variant"] == "default":
        return peer["name"]
    return f"{peer['name']}, {peer['variant']}"
