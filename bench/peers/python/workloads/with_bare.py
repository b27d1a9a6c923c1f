"""Upper bound for transactional handlers: runs the handler's transaction without any queue."""

import psycopg

from .common import insert_with_pool, open_pool, without_queue

version = f"psycopg {psycopg.__version__}"


def setup(variant):
    return {}


def producer(variant):
    open_pool()
    return without_queue(insert_with_pool)
