"""Static type assertions for the public API, which are checked with mypy."""

from __future__ import annotations

import dataclasses
import datetime
import json
from collections.abc import Coroutine
from typing import Any, assert_type

import psycopg
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import Engine
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession
from sqlalchemy.orm import Session

import jobq
import jobq.testing


@dataclasses.dataclass
class Mail:
    to: str


@jobq.job(queue="mail")
async def send_mail(mail: Mail, job: jobq.Job) -> None: ...


def produce(db: psycopg.Connection, session: Session) -> None:
    assert_type(send_mail, jobq.Definition[Mail, Coroutine[Any, Any, None]])
    assert_type(send_mail.enqueue(db, Mail("ada"), delay="1 hour"), int)
    assert_type(send_mail.enqueue_many(session, [Mail("ada")]), list[int])
    send_mail.enqueue(db, {"to": "ada"})  # type: ignore[call-overload]
    send_mail.enqueue(db, Mail("ada"), dely="1 hour")  # type: ignore[call-overload]


async def produce_async(db: psycopg.AsyncConnection, session: AsyncSession) -> None:
    assert_type(await send_mail.enqueue(db, Mail("ada"), delay="1 hour"), int)
    assert_type(await send_mail.enqueue_many(session, [Mail("ada")]), list[int])


def use_pools(pool: ConnectionPool, engine: Engine) -> None:
    assert_type(send_mail.enqueue(pool, Mail("ada")), int)
    assert_type(send_mail.enqueue(engine, Mail("ada")), int)
    assert_type(jobq.wait_job(pool, 1), jobq.JobInfo | None)
    assert_type(next(jobq.list_jobs(engine, "mail")), jobq.JobInfo)


async def use_async_pools(pool: AsyncConnectionPool, engine: AsyncEngine) -> None:
    assert_type(await send_mail.enqueue(pool, Mail("ada")), int)
    assert_type(await send_mail.enqueue(engine, Mail("ada")), int)
    assert_type(await jobq.wait_job(pool, 1), jobq.JobInfo | None)
    assert_type(await anext(jobq.list_jobs(engine, "mail")), jobq.JobInfo)


async def forget_await(db: psycopg.AsyncConnection, session: AsyncSession) -> None:
    send_mail.enqueue(db, Mail("ada"))  # type: ignore[unused-coroutine]
    send_mail.enqueue_many(session, [Mail("ada")])  # type: ignore[unused-coroutine]
    send_mail.open_batch(db, Mail("ada"))  # type: ignore[unused-coroutine]
    send_mail.schedule(db, "@daily", Mail("ada"))  # type: ignore[unused-coroutine]
    jobq.close_batch(db, 1)  # type: ignore[unused-coroutine]
    jobq.signal(db, 1, "paid")  # type: ignore[unused-coroutine]
    jobq.cancel(db, 1)  # type: ignore[unused-coroutine]
    jobq.pause_queue(session, "mail")  # type: ignore[unused-coroutine]
    jobq.testing.enqueued(db, send_mail)  # type: ignore[unused-coroutine]
    jobq.testing.run_all(db, [send_mail])  # type: ignore[unused-coroutine]


async def manage(db: psycopg.Connection, session: AsyncSession) -> None:
    assert_type(jobq.get_job(db, 1), jobq.JobInfo | None)
    assert_type(await jobq.get_job(session, 1), jobq.JobInfo | None)
    assert_type(jobq.purge_queue(db, "mail"), int)
    assert_type(await jobq.pause_queue(session, "mail"), None)
    assert_type(await jobq.list_queues(session), list[jobq.QueueInfo])
    assert_type(next(jobq.list_jobs(db, "mail")), jobq.JobInfo)
    assert_type(await anext(jobq.list_schedules(session)), jobq.ScheduleInfo)
    jobq.create_queue(db, "mail", rate_limit=None)
    jobq.retry_dead_jobs(db, "mail", job_ids=None)  # type: ignore[call-overload]


def work() -> None:
    assert_type(jobq.Worker(jobs=[send_mail], groups="big").health()["healthy"], Any)
    jobq.Worker(jobs=[send_mail], groups="large")  # type: ignore[arg-type]
    jobq.Wroker()  # type: ignore[attr-defined]


async def states(db: psycopg.Connection, session: AsyncSession, job: jobq.Job) -> None:
    info = next(jobq.list_jobs(db, "mail", state="finished"))
    assert_type(info.state, jobq.JobState)
    assert_type(job.reason, jobq.AbortReason | None)
    assert_type(jobq.cancel(db, 1), jobq.CancelStatus)
    assert_type(await jobq.cancel(session, 1), jobq.CancelStatus)
    assert_type(jobq.signal(db, 1, "paid"), jobq.SignalStatus)
    assert_type(jobq.delete_jobs(db, [1]), list[jobq.DeleteStatus])
    print(info.state == "failed")  # type: ignore[comparison-overlap]
    jobq.list_jobs(db, "mail", state="failed")  # type: ignore[call-overload]
    jobq.query_jobs(db, ["mail"], states=["failed"])  # type: ignore[list-item]
    jobq.purge_queue(db, "mail", states=["active"])  # type: ignore[list-item]
    jobq.create_queue(db, "mail", on_crash="skip")  # type: ignore[call-overload]
    jobq.subscribe("", "mail", events=["stalled"])  # type: ignore[list-item]
    send_mail.enqueue(db, Mail("ada"), on_conflict="ignore")  # type: ignore[call-overload]
    send_mail.schedule(db, "@daily", Mail("ada"), overlap="all")  # type: ignore[call-overload]


async def steps(job: jobq.Job) -> None:
    async def now() -> datetime.datetime:
        return datetime.datetime.now()

    async def count() -> int:
        return 1

    async def pair() -> tuple[int, int]:
        return 1, 2

    async def mail() -> Mail:
        return Mail("ada")

    assert_type(await job.step("count", count), int)
    assert_type(await job.step("pair", pair), tuple[int, int])
    assert_type(await job.step("mail", lambda: mail(), returns=Mail), Mail)
    assert_type(await job.step("now", now), datetime.datetime)
    assert_type(await job.step("sync", datetime.datetime.now), Any)
    assert_type(job.step("untyped", lambda: json.loads("1")), Any)


@jobq.job(queue="mail")
async def count_words(mail: Mail) -> int | jobq.Snooze:
    return 1


@jobq.job(queue="mail")
def render(mail: Mail) -> str:
    return ""


@jobq.job(queue="mail")
def without_return_type(mail: Mail):  # type: ignore[no-untyped-def]
    return ""


@jobq.job(queue="mail")
async def clean_up() -> int:
    return 1


@jobq.job(queue="mail")
async def parent(mail: Mail, job: jobq.Job[Mail]) -> int:
    assert_type(await job.run("a", count_words, mail), int)
    assert_type(await job.run("a", count_words, mail, returns=float), float)
    assert_type(await job.run("a", clean_up, None), int)
    assert_type(await job.run_many("a", count_words, [mail]), list[int])
    assert_type(await (await job.start("a", count_words, mail)).result(), int)
    assert_type(await job.run("a", render, mail), Any)
    await job.run("a", count_words, "ada")  # type: ignore[misc]
    job.run("a", count_words, mail)  # type: ignore[unused-coroutine]
    if mail.to:
        await job.continue_as_new("ada")  # type: ignore[arg-type]
    await job.continue_as_new(mail)


def sync_parent(mail: Mail, job: jobq.Job) -> None:
    assert_type(job.run("a", render, mail), Any)
    assert_type(job.run("a", without_return_type, mail), Any)
    job.continue_as_new(mail)


async def results_and_omitted_payloads(db: psycopg.Connection, session: AsyncSession) -> None:
    annotated: jobq.Definition[Mail] = render
    assert_type(annotated.perform(Mail("ada")), Any)
    assert_type(without_return_type, jobq.Definition[Mail, Any])
    assert_type(render.perform(Mail("ada"), attempt=2), str)
    assert_type(await clean_up.perform(), int)
    assert_type(clean_up.enqueue(db), int)
    assert_type(await clean_up.enqueue(session, delay="1 hour"), int)
    assert_type(await clean_up.schedule(session, "@daily"), None)
    clean_up.enqueue(db, Mail("ada"))  # type: ignore[call-overload]
    render.enqueue(db)  # type: ignore[call-overload]


def sync_parent_of_async_child(mail: Mail, job: jobq.Job) -> None:
    child: jobq.Definition[Mail] = count_words
    assert_type(job.run("a", child, mail), Any)
