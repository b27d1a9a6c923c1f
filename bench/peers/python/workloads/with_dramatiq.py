"""Dramatiq on Redis, without results. Its documented prefetch limit is raised for short tasks."""

import os
import threading

from .common import BASIC, SLOTS, WORKLOAD, open_pool, producer_of

SETTINGS = {"dramatiq_queue_prefetch": "200"}
os.environ.update(SETTINGS)  # Dramatiq reads this when it is imported

import dramatiq.brokers.redis  # noqa: E402

version = dramatiq.__version__
broker = dramatiq.brokers.redis.RedisBroker(url=os.environ["PEERS_REDIS"])


def define(handler):
    return dramatiq.actor(handler, actor_name="compare", broker=broker)


def setup(variant):
    return SETTINGS


def producer(variant):
    return producer_of(define(lambda data: None).send)


def run_worker(handler, count):
    @define
    def compare(data):
        handler(data)
        count(data)

    # By default, an idle worker would take up to a second to notice the backlog.
    dramatiq.Worker(broker, worker_threads=SLOTS, worker_timeout=100).start()
    threading.Event().wait()


def work(variant, count):
    open_pool()
    run_worker(BASIC[WORKLOAD], count)
