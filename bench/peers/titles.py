"""Display names for the comparison, and the rows of its summary."""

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

# Maps each test in the summary to its title, its language, and the fastest other queue in that test.
HEADLINES = {
    "requests": ("Node.js jobs/s, enqueued by 32 concurrent requests", "node", "BullMQ on Redis"),
    "rate": ("Node.js jobs/s, enqueued 1,000 at a time", "node", "Graphile Worker"),
    "web": ("Async Python enqueues/s, from 32 concurrent requests", "asyncio", "SAQ on Redis"),
    "single": ("Node.js jobs/s, enqueued one by one by 8 processes", "node", "BullMQ on Redis"),
    "steps": ("Node.js jobs/s, with three workflow steps each", "node", "BullMQ on Redis"),
    "pooled": ("Django tasks/s, each updating a row via the pool", "django", "Dramatiq on Redis"),
}


def label(peer):
    if peer["name"] in ("jobq", BARE) and peer["variant"] == "default":
        return peer["name"]
    return f"{peer['name']}, {peer['variant']}"
