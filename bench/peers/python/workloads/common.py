"""Helpers shared by every queue's realistic workloads."""

import concurrent.futures
import contextlib
import os
import time
import types

import psycopg_pool

URL = os.environ["PEERS_URL"]
WORKLOAD = os.environ["PEERS_WORKLOAD"]
SLOTS = int(os.environ["PEERS_SLOTS"])
pool = psycopg_pool.ConnectionPool(
    URL, min_size=SLOTS, open=False, kwargs={"autocommit": WORKLOAD != "transaction"}
)


def open_pool():
    if WORKLOAD in ("insert", "transaction"):
        pool.open(wait=True)


def insert(data, db):
    db.execute("INSERT INTO rows VALUES (%s)", [data["n"]])


def insert_with_pool(data):
    with pool.connection() as db:
        insert(data, db)


# The handlers that use no queue features.
BASIC = {"wait": lambda _: time.sleep(0.02), "insert": insert_with_pool, "payload": lambda _: None}


def producer_of(enqueue, map_jobs=map):
    """Returns a producer that calls enqueue() for each job."""
    producer = types.SimpleNamespace(many=lambda jobs: list(map_jobs(enqueue, jobs)))
    return contextlib.nullcontext(producer)


def without_queue(handler):
    """Returns a producer that runs its jobs itself, one per slot at a time."""
    return producer_of(handler, concurrent.futures.ThreadPoolExecutor(SLOTS).map)
