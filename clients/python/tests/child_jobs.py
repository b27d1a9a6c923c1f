"""Jobs for test_processes.py. Every child process imports this module, so keep it lightweight."""

from __future__ import annotations

import asyncio
import atexit
import contextvars
import ctypes
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time

import psycopg

import jobq

path = contextvars.ContextVar("path", default="")
path.set("import ")
local = threading.local()


def outer(job):
    path.set(path.get() + "worker ")
    yield


def inner(job):
    path.set(path.get() + "definition ")
    yield


@jobq.job(queue="*", around_job=[inner])
def plain(payload, job):
    job.progress(payload)
    new = os.urandom(8).hex()
    stored = job.step("first", lambda: new)
    return [job.suspend("paid"), stored != new, job.headers["h"], path.get()]


@jobq.job(queue="*")
async def asynchronous(payload, job):
    if job.attempt == 1:
        raise jobq.RetryIn("0")
    return [await job.step("parent", os.getppid), path.get()]


@jobq.job(queue="*", tx=psycopg.connect)
def in_transaction(payload, job, tx):
    return tx.execute("SELECT 7").fetchone()[0]


@jobq.job(queue="*", tx=lambda: psycopg.connect(dbname="missing"))
def cannot_connect(payload): ...


@jobq.job(queue="*", tx=lambda: time.sleep(600))
def never_connects(payload): ...


def _use_thread():
    """Returns this thread's job count, and any context value leaked by the previous job."""
    local.jobs = getattr(local, "jobs", 0) + 1
    inherited = path.get()
    path.set("previous job")
    return [local.jobs, inherited]


@jobq.job(queue="*")
def in_thread(payload):
    return _use_thread()


@jobq.job(queue="*")
async def in_executor(payload):
    return await asyncio.to_thread(_use_thread)


async def _leave():
    sys.exit(2)


@jobq.job(queue="*")
async def work(what, job):
    if what == "crash":
        if os.fork() == 0:  # the forked process keeps the worker's pipe open
            time.sleep(600)  # noqa: ASYNC251
        os.kill(os.getpid(), signal.SIGKILL)
    if what == "exit":
        await asyncio.gather(_leave())
    if what == "polite":
        await asyncio.sleep(600)
    if what == "deaf":
        program = subprocess.Popen(["sleep", "600"])  # noqa: ASYNC220
        pids = f"{os.getpid()} {program.pid}"
        pathlib.Path(job.headers["pids"]).write_text(pids)  # noqa: ASYNC240
        ctypes.PyDLL(None).sleep(600)
    return os.getpid()


@jobq.job(queue="*")
async def leaves_program(exit_file, job):
    """Starts a program that cancellation doesn't stop. Creates the file if it exits normally."""
    atexit.register(pathlib.Path(exit_file).touch)
    program = await asyncio.create_subprocess_exec("sleep", "600")
    job.progress([os.getpid(), program.pid])
    await program.wait()


@jobq.job(queue="*")
async def cancels_itself(payload, job):
    job.progress([os.getpid()])
    with psycopg.connect() as db:
        jobq.cancel(db, job.id)
    await job.save_checkpoint(1)
