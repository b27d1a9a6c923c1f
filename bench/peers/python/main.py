"""Runs one Python process for the comparison: main.py MODULE VARIANT setup|produce|work.

See README.md for the stdin/stdout protocol.
"""

import importlib
import json
import os
import sys
import threading
import time


def say(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def setup(peer, variant):
    settings = peer.setup(variant)
    say(json.dumps({"version": peer.version, "settings": settings}))


def produce(peer, variant):
    data = json.loads(os.environ["PEERS_PAYLOAD"])
    with peer.producer(variant) as producer:
        say("ready")
        for line in sys.stdin:
            command, *numbers = line.split()
            first, count, groups = map(int, [*numbers, 0, 0][:3])
            if command == "one":
                start = time.monotonic_ns()
                producer.one({**data, "n": first, "probe": True})
                say("one", first, start, time.monotonic_ns())
                continue
            jobs = [{**data, "n": n} for n in range(first, first + count)]
            if groups:
                for job in jobs:
                    job["group"] = f"g{job['n'] % groups}"
            if command == "each":
                for job in jobs:
                    producer.one(job)
            else:
                producer.many(jobs)
            say("added", count)


class Count:
    """Job handler shared by all peers. Counts jobs and ordering violations within groups."""

    def __init__(self):
        self.done = self.disorder = 0
        self.last = {}

    def run(self, job):
        if job.get("probe"):
            say("job", job["n"], time.monotonic_ns())
        self.done += 1
        if group := job.get("group"):
            if self.last.get(group, 0) > job["n"]:
                self.disorder += 1
            self.last[group] = job["n"]

    def tell(self):
        told = 0
        while True:
            time.sleep(0.02)
            if self.done != told:
                told = self.done
                say("done", told, self.disorder)


def work(peer, variant):
    count = Count()
    threading.Thread(target=count.tell, daemon=True).start()
    threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0)), daemon=True).start()
    say("ready")
    peer.work(variant, count.run)


if __name__ == "__main__":
    _, name, variant, role = sys.argv
    {"setup": setup, "produce": produce, "work": work}[role](importlib.import_module(name), variant)
