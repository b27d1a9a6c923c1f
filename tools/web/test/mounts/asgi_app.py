"""The FastAPI test applications. application.py describes what they serve."""

import asyncio
import contextlib
import contextvars
import json
import sys
from urllib.parse import unquote

import asyncpg
import jobq
import uvicorn
from fastapi import FastAPI, HTTPException
from fastapi.middleware.cors import CORSMiddleware
from psycopg import ClientCursor
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

kind, port = sys.argv[1].removeprefix("asgi-"), int(sys.argv[2])
HOLD = "SELECT hold()"
current_database = contextvars.ContextVar("current_database")


async def add_codec(connection):
    await connection.set_type_codec(
        "jsonb", encoder=json.dumps, decoder=json.loads, schema="pg_catalog"
    )


async def open_database():
    if kind == "url":
        return "postgresql+psycopg://"
    if kind == "asyncpg":
        return await asyncpg.create_pool(min_size=0, max_size=4, init=add_codec)
    if kind == "psycopg":
        return ConnectionPool(kwargs={"row_factory": dict_row}, open=True)
    if kind == "psycopg-async":
        pool = AsyncConnectionPool(kwargs={"row_factory": dict_row, "autocommit": True}, open=False)
        await pool.open()
        return pool
    from sqlalchemy import create_engine
    from sqlalchemy.ext.asyncio import create_async_engine

    size = {"pool_size": 4, "max_overflow": 0}
    if kind == "sqlalchemy":
        return create_engine(
            "postgresql+psycopg://",
            isolation_level="AUTOCOMMIT",
            connect_args={"cursor_factory": ClientCursor},  # interpolates, as psycopg2 does
            **size,
        )
    return create_async_engine("postgresql+asyncpg://", **size)


@contextlib.asynccontextmanager
async def lifespan(app):
    app.state.db = await open_database()
    yield


def authorize(request):
    if "user" not in request.cookies:
        raise HTTPException(401)
    if request.cookies["user"] == "redirected":
        raise HTTPException(307, headers={"Location": "/login"})
    return json.loads(unquote(request.cookies["user"]))


async def authorize_async(request):
    return authorize(request)


def choose_database(inner):
    """Middleware that picks the pool for each request, as a multi-tenant application would."""

    async def middleware(scope, receive, send):
        if scope["type"] == "http":
            current_database.set(app.state.db)
        await inner(scope, receive, send)

    return middleware


app = FastAPI(lifespan=lifespan)
app.add_middleware(choose_database)
app.add_middleware(
    CORSMiddleware,
    allow_origin_regex=".*",
    allow_credentials=True,
    allow_methods=["*"],
    allow_headers=["*"],
)
for prefix in "/admin/jobs", "/hidden":
    dashboard = jobq.dashboard(
        current_database.get,
        authorize=authorize_async if "async" in kind else authorize,
        hide_payloads=prefix == "/hidden",
    )
    app.mount(prefix, dashboard)


def hold_sync(db):
    with db.connection() if kind == "psycopg" else contextlib.closing(db.raw_connection()) as held:
        held.execute(HOLD)


@app.get("/hold")
async def hold():
    db = app.state.db
    if kind == "asyncpg":
        await db.execute(HOLD)
    elif kind == "psycopg-async":
        async with db.connection() as connection:
            await connection.execute(HOLD)
    elif kind == "sqlalchemy-async":
        async with db.connect() as connection:
            await connection.exec_driver_sql(HOLD)
    else:
        await asyncio.to_thread(hold_sync, db)


uvicorn.run(app, port=port, log_level="warning")
