"""What a type checker says about code that uses jobq. run.sh has mypy read this file."""

from __future__ import annotations

import dataclasses
from typing import Any, assert_type

import psycopg
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session

import jobq


@dataclasses.dataclass
class Mail:
    to: str


@jobq.job(queue="mail")
async def send_mail(mail: Mail, job: jobq.Job) -> None: ...


def produce(db: psycopg.Connection, session: Session) -> None:
    assert_type(send_mail, jobq.Definition[Mail])
    assert_type(send_mail.enqueue(db, Mail("ada"), delay="1 hour"), int)
    assert_type(send_mail.enqueue_many(session, [Mail("ada")]), list[int])
    send_mail.enqueue(db, {"to": "ada"})  # type: ignore[call-overload]
    send_mail.enqueue(db, Mail("ada"), dely="1 hour")  # type: ignore[call-overload]


async def produce_async(db: psycopg.AsyncConnection, session: AsyncSession) -> None:
    assert_type(await send_mail.enqueue(db, Mail("ada"), delay="1 hour"), int)
    assert_type(await send_mail.enqueue_many(session, [Mail("ada")]), list[int])


def work() -> None:
    assert_type(jobq.Worker(jobs=[send_mail], groups="big").health()["healthy"], Any)
    jobq.Worker(jobs=[send_mail], groups="large")  # type: ignore[arg-type]
    jobq.Wroker()  # type: ignore[attr-defined]
