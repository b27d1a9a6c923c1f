"""DBOS in its fastest mode: the caller runs each workflow itself, with a connection per slot."""

import importlib.metadata

from dbos import DBOS

from .common import SLOTS, URL, without_queue

SETTINGS = {"sys_db_pool_size": SLOTS + 2, "log_level": "ERROR"}
version = importlib.metadata.version("dbos")
DBOS(config={"name": "compare", "system_database_url": URL, **SETTINGS})


@DBOS.step()
def step(i):
    return i


@DBOS.workflow()
def steps(data):
    for i in range(3):
        step(i)


def setup(variant):
    DBOS.launch()
    DBOS.destroy()
    return SETTINGS


def producer(variant):
    DBOS.launch()
    return without_queue(steps)
