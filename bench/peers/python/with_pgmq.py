"""pgmq through its Python client. pgmq has no worker, so we use the loop from its documentation.

The loop reads and deletes messages in batches, with a short poll interval. We leave notifications
off, because they slow down batch sends.
"""

import contextlib
import importlib.metadata
import os

import pgmq
from psycopg.rows import namedtuple_row

FAST = {"qty": 1000, "poll_interval_ms": 10}
SETTINGS = {
    "tuned": FAST,
    "groups": {**FAST, "function": "read_grouped_head_with_poll"},
}
# With many groups, this is by far the fastest ordered read function. The client doesn't wrap it
# yet.
READ_GROUPS = (
    "SELECT msg_id, message FROM pgmq.{function}('q', 30, %(qty)s, 5, %(poll_interval_ms)s)"
)
version = f"{pgmq.get_embedded_sql_version()}, client {importlib.metadata.version('pgmq')}"


def make_queue():
    return pgmq.PGMQueue(conn_string=os.environ["PEERS_DSN"], init_extension=False)


def setup(variant):
    pgmq.install_pgmq_from_sql(dsn=os.environ["PEERS_DSN"])
    queue = make_queue()
    queue.create_queue("q")
    if variant == "groups":
        with queue.pool.connection() as db:
            db.execute("SELECT pgmq.create_fifo_index('q')")
    queue.close()
    return SETTINGS[variant]


class Producer:
    def __init__(self, queue):
        self.queue = queue

    def one(self, job):
        self.queue.send("q", job)

    def many(self, jobs):
        headers = [{"x-pgmq-group": job["group"]} for job in jobs] if "group" in jobs[0] else None
        self.queue.send_batch("q", jobs, headers=headers)


@contextlib.contextmanager
def producer(variant):
    yield Producer(make_queue())


def read(queue, variant):
    settings = SETTINGS[variant]
    if variant != "groups":
        return queue.read_with_poll("q", **settings)
    with queue.pool.connection() as db, db.cursor(row_factory=namedtuple_row) as cursor:
        return cursor.execute(READ_GROUPS.format(**settings), settings).fetchall()


def work(variant, run):
    queue = make_queue()
    while True:
        messages = read(queue, variant)
        for message in messages:
            run(message.message)
        if len(messages) == 1:
            queue.delete("q", messages[0].msg_id)
        elif messages:
            queue.delete_batch("q", [message.msg_id for message in messages])
