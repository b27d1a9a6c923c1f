"""The Python adapter for the conformance tests. See clients/conformance/README.md.

Handlers are async by default. If JOBQ_THREADS is set, they are sync functions that run in threads.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import ctypes
import datetime
import functools
import json
import logging
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import psycopg
from drivers import TRANSACTIONS, transact
from programs import THREADS, Program, answer_of, in_parallel, maybe_plain, pause, sleep, tell

import jobq
from jobq.errors import sqlstate
from jobq.testing import enqueued, run_all

URL = os.environ["JOBQ_URL"]
NAME = os.environ["JOBQ_WORKER"]
EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)
MILLISECOND = datetime.timedelta(milliseconds=1)
mark: contextvars.ContextVar[str | None] = contextvars.ContextVar("mark", default=None)
started: dict[tuple[int, str], jobq.ChildHandle] = {}  # by parent and step name
workers: list[jobq.Worker] = []
stops: list[Any] = []  # IDs of stop commands to acknowledge once the worker exits


# Jobs


async def connect() -> psycopg.AsyncConnection[Any]:
    return await psycopg.AsyncConnection.connect(URL, autocommit=True, prepare_threshold=None)


async def statement(text: str, db: Any) -> None:
    if db is not None:
        await answer_of(db.execute(text))
        return
    if THREADS:
        with psycopg.connect(URL, autocommit=True) as own:
            own.execute(text)
        return
    async with await connect() as own:
        await own.execute(text)


def named(value: Any) -> Any:
    return json.loads(json.dumps(value).replace("{worker}", NAME))


def odd(text: str) -> str:
    return text.replace("{nul}", "\0").replace("{long}", "é" * 20000)


def native(value: Any) -> Any:
    if isinstance(value, dict) and "ms" in value:
        return value["ms"] * MILLISECOND
    if isinstance(value, dict) and "time" in value:
        return datetime.datetime.fromisoformat(value["time"])
    return value


def native_options(options: dict[str, Any] | None) -> dict[str, Any]:
    return {name: native(value) for name, value in (options or {}).items()}


async def deaf(seconds: float, job: jobq.Job) -> None:
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        if THREADS:
            time.sleep(left)  # noqa: ASYNC251
            break
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(left)
            break
        tell(event="aborted", job=str(job.id), reason=job.reason)


def run_step(job: jobq.Job, name: str, value: Any) -> Any:
    tell(event="step", job=str(job.id), name=name)
    return value


async def limited_step(job: jobq.Job, db: Any, name: str, limit: int, *action: Any) -> None:
    has_started = False

    def work() -> Any:
        nonlocal has_started
        has_started = True
        tell(event="step", job=str(job.id), name=name)
        return maybe_plain(act)(*action, job, db)

    try:
        await answer_of(job.step(name, work, max_attempts=limit))
    except asyncio.CancelledError:
        if job.reason == "stop" and not has_started:
            tell(event="aborted", job=str(job.id), reason=job.reason)
        raise


async def tally(job: jobq.Job, counts: list[int], rounds: int) -> list[int]:
    for _ in range(10):
        sender, n = await answer_of(job.suspend("m"))
        if n != counts[sender]:
            raise jobq.Discard(f"{sender} sent {n} out of order")
        counts[sender] += 1
    if rounds > 1:
        await answer_of(job.continue_as_new([{"tally": [counts, rounds - 1]}]))
    return counts


async def act(kind: str, value: Any, job: jobq.Job, db: Any) -> Any:
    """Performs one scripted action. A return value other than None becomes the job's result."""
    if kind == "first":
        return await act(*next(iter(value.items())), job, db) if job.attempt == 1 else None
    if kind == "sleep":
        await sleep(value / 1000, job)
    elif kind == "deaf":
        await deaf(value / 1000, job)
    elif kind == "block":
        ctypes.PyDLL(None).usleep(value * 1000)  # sleeps without releasing the GIL
    elif kind == "return":
        return named(value)
    elif kind == "fail":
        raise RuntimeError(odd(value))
    elif kind == "cause":
        raise RuntimeError("no invoice " + "x" * 20000) from ValueError(odd(value))
    elif kind == "fail_until" and job.attempt < value:
        raise RuntimeError("too early")
    elif kind == "retry_in":
        raise jobq.RetryIn(value)
    elif kind == "discard":
        raise jobq.Discard(odd(value))
    elif kind == "snooze":
        raise jobq.Snooze(*value) if isinstance(value, list) else jobq.Snooze(value)
    elif kind == "returned":
        outcomes = {"retry_in": jobq.RetryIn, "discard": jobq.Discard, "snooze": jobq.Snooze}
        return outcomes[value[0]](value[1])
    elif kind == "progress":
        job.progress(value)
    elif kind == "log":
        job.log(odd(value) if isinstance(value, str) else value)
    elif kind == "logs":
        for n in range(value):
            job.log(n + 1)
    elif kind == "set_cost":
        job.set_cost(value)
    elif kind == "cool_down":
        raise jobq.Snooze(value[0], cool_down=value[1])
    elif kind == "step":
        result = await answer_of(job.step(value[0], lambda: run_step(job, *value)))
        tell(event="stepped", job=str(job.id), name=value[0], value=result)
    elif kind == "save_checkpoint":
        await answer_of(job.save_checkpoint(odd(value) if isinstance(value, str) else value))
    elif kind == "checkpoint":
        tell(event="checkpoint", job=str(job.id), value=job.checkpoint)
    elif kind == "bad_step":
        await act("step", [value, "a\0b"], job, db)
    elif kind == "catch":
        with contextlib.suppress(Exception, asyncio.CancelledError):
            await act(value[0], value[1], job, db)
    elif kind == "rescue":
        try:
            await act(value[0], value[1], job, db)
        except (jobq.StepFailed, jobq.ChildFailed) as error:
            step, interrupted = getattr(error, "step", None), getattr(error, "interrupted", False)
            tell(
                event="rescued",
                job=str(job.id),
                step=step,
                message=str(error),
                interrupted=interrupted,
            )
    elif kind == "finally":
        try:
            await act(value[0], value[1], job, db)
        finally:
            await act("step", ["cleanup", None], job, db)
    elif kind == "undo":
        try:
            await act(*value[0], job, db)
        except Exception, asyncio.CancelledError:
            await act("catch", value[1], job, db)
            raise
    elif kind == "last_attempt":
        tell(event="last_attempt", job=str(job.id), label=value, value=job.is_last_attempt)
    elif kind == "in_step":
        await answer_of(job.step(value[0], lambda: maybe_plain(act)(value[1], value[2], job, db)))
    elif kind == "limited":
        await limited_step(job, db, *value)
    elif kind == "continue":
        await answer_of(job.continue_as_new(value[0], delay=value[1]))
    elif kind == "tally":
        return await tally(job, *value)
    elif kind == "suspend":
        payload = await answer_of(job.suspend(*value))
        tell(event="signal", job=str(job.id), name=value[0], payload=payload)
    elif kind == "suspend_until":
        await answer_of(job.suspend("timer", run_at=native(value)))
    elif kind == "any_of":
        first = await answer_of(job.suspend(value[0], value[2], any_of=value[1]))
        tell(event="signal", job=str(job.id), **(first or {"name": None, "payload": None}))
    elif kind in ("run", "run_many"):
        step, queue, payloads, options, *defaults = value
        child, options = job_named("do", *defaults), native_options(options)
        result = await answer_of(getattr(job, kind)(step, child, payloads, queue=queue, **options))
        tell(event="stepped", job=str(job.id), name=step, value=result)
    elif kind == "start":
        started[job.id, value[0]] = await answer_of(
            job.start(value[0], do, value[2], queue=value[1])
        )
    elif kind == "result":
        result = await answer_of(started[job.id, value].result())
        tell(event="stepped", job=str(job.id), name=value, value=result)
    elif kind == "sql":
        await statement(named(value), db)
    elif kind == "swallow":
        with contextlib.suppress(psycopg.Error):
            await statement(named(value), db)
    elif kind == "mark":
        tell(event="marked", job=str(job.id), found=mark.get())
        mark.set(value)
    elif kind == "bad_result":
        return "\0"
    elif kind == "big_result":
        return "x" * value
    elif kind == "parallel":
        await in_parallel(lambda action: act(*next(iter(action.items())), job, db), value)
    elif kind == "sequence":
        return await act_in_order(value, job, db)
    elif kind == "after":
        await pause(value[0] / 1000)
        return await act(*next(iter(value[1].items())), job, db)
    elif kind == "program":
        return await Program(job, db, do, value[1]).sequence(None, value[0])
    elif kind == "exit":
        os._exit(value)
    return None


async def act_in_order(actions: list[dict[str, Any]], job: jobq.Job, db: Any) -> Any:
    result = None
    for action in actions:
        for kind, value in action.items():
            answer = await act(kind, value, job, db)
            result = result if answer is None else answer
    return result


async def play(actions: list[dict[str, Any]], job: jobq.Job, db: Any = None) -> Any:
    tell(
        event="started",
        job=str(job.id),
        round=job.round,
        key=job.idempotency_key,
        attempt=job.attempt,
        name=job.name,
        group=job.group_key,
        priority=job.priority,
        enqueued_at=(job.enqueued_at - EPOCH) // MILLISECOND,
    )
    how = "raised"
    try:
        result = await act_in_order(actions, job, db)
        how = "returned"
    finally:
        tell(event="ended", job=str(job.id), how=how)
    return result


def backoff(attempt: int, error: BaseException) -> str | jobq.Discard | None:
    tell(event="backoff", attempt=attempt)
    if str(error) == "give up":
        return jobq.Discard("enough")
    if str(error) == "throw discard":
        raise jobq.Discard("enough")
    if str(error) == "no delay":
        return None
    if str(error) == "throw":
        raise RuntimeError("broken backoff")
    if str(error) == "negative":
        return "-1 s"
    return f"{attempt} hours"


BACKOFF = backoff if "JOBQ_BACKOFF" in os.environ else None


@jobq.job(queue="*", name="do", backoff=BACKOFF)
@maybe_plain
async def do(actions: list[dict[str, Any]], job: jobq.Job) -> Any:
    return await play(actions, job)


# These stand in for the pool of four connections that the scenarios expect.
POOL, PLAIN_POOL = asyncio.Semaphore(4), threading.Semaphore(4)


@contextlib.asynccontextmanager
async def transaction() -> Any:
    async with POOL, await connect() as db, db.transaction():
        yield db


@contextlib.contextmanager
def plain_transaction() -> Any:
    with (
        PLAIN_POOL,
        psycopg.connect(URL, autocommit=True, prepare_threshold=None) as db,
        db.transaction(),
    ):
        yield db


@jobq.job(queue="*", tx=plain_transaction if THREADS else transaction, backoff=BACKOFF)
@maybe_plain
async def tx(actions: list[dict[str, Any]], job: jobq.Job, db: Any) -> Any:
    return await play(actions, job, db)


def refuse() -> Any:
    raise LookupError("no such tenant")


refused = jobq.job(queue="*", name="refused", tx=refuse)(tx.function)


def only_arrays(payload: Any) -> Any:
    if not isinstance(payload, list):
        raise TypeError("the payload is not an array")
    return payload


@jobq.job(queue="*", parse=only_arrays)
@maybe_plain
async def strict(actions: Any, job: jobq.Job) -> Any:
    return await play(actions, job)


@maybe_plain
async def many(payloads: list[list[dict[str, Any]]], jobs: list[jobq.Job]) -> Any:
    tell(event="chunk", size=len(jobs))
    if [{"poison": True}] in payloads:
        raise RuntimeError("poison")
    outcomes = []
    for actions, job in zip(payloads, jobs, strict=True):
        try:
            outcomes.append(await play(actions, job))
        except Exception as error:
            outcomes.append(error)
    return outcomes


JOBS = {"do": do, "tx": tx, "refused": refused, "strict": strict}


# Middleware


def seal(jobs: list[jobq.NewJob]) -> Any:
    for job in jobs:
        job.payload, job.headers["tenant"] = {"sealed": job.payload}, "shop"
    yield


def watch(job: jobq.Job) -> Any:
    tell(event="entered", job=str(job.id), tenant=job.headers["tenant"])
    try:
        yield
    except Exception as error:
        tell(event="left", job=str(job.id), error=str(error), outcome=job.outcome)
    else:
        tell(event="left", job=str(job.id), error=None, outcome=job.outcome)


def unseal(job: jobq.Job) -> Any:
    job.payload = job.payload["sealed"]
    yield


SEALING: dict[str, Any] = {"around_enqueue": [seal], "around_job": [unseal]}
# These must be module-level names, so that child processes can import them.
sealed_do = jobq.job(queue="*", name="do", **SEALING)(do.function)
sealed_tx = jobq.job(queue="*", tx=tx.tx, **SEALING)(tx.function)


def is_sealed(job: Any) -> bool:
    return job in (sealed_do, sealed_tx)


# Commands


def job_named(name: str | None, defaults: dict[str, Any] | None = None) -> Any:
    name = name or "do"
    if name in JOBS and name != "strict" and not defaults:  # its parse would refuse the enqueue
        return JOBS[name]
    options = {
        option: value.__getitem__ if isinstance(value, list) else value
        for option, value in native_options(defaults).items()
    }
    return jobq.job(queue="*", name=name, **options)(lambda payload: None)


def declared(name: str, own: str, limits: dict[str, Any] | None = None) -> Any:
    if limits is None:
        return jobq.job(queue=own, name=name)(lambda payload: own)
    if "timeout" in limits:
        limits["timeout"] *= MILLISECOND
    return jobq.job(queue=own, name=name, **limits)(do.function)


def new_worker(command: dict[str, Any]) -> jobq.Worker:
    options = command.get("options") or {}
    for option in {"stop_after", "stuck_after", "heartbeat_interval"} & options.keys():
        options[option] /= 1000
    jobs = list(JOBS.values())
    if "also" in options:
        jobs.append(jobq.job(queue="*", name=options.pop("also"))(do.function))
    jobs += [declared(*entry) for entry in options.pop("declare", [])]
    if "chunk" in options:
        size, wait = options.pop("chunk")
        jobs.append(jobq.job_many(queue="q", size=size, wait=wait / 1000, backoff=BACKOFF)(many))
    if is_sealed(JOBS["do"]):
        options["around_job"] = [watch]
    urls = options.pop("urls", None)
    url = (lambda: urls.pop(0) if len(urls) > 1 else urls[0]) if urls else URL
    worker = jobq.Worker(url, jobs=jobs, queues=command["queues"], name=NAME, **options)
    workers.append(worker)
    return worker


def use_client(db: Any, call: str, job: str | None = None, **members: Any) -> Any:
    given = [int(job)] if job else [members[name] for name in ("queue", "key") if name in members]
    options = native_options(members.get("options"))
    if "timeout" in members:
        options = {"timeout": members["timeout"] / 1000}
    if "jobs" in members:
        given = [[int(job_id) for job_id in members["jobs"]]]
    value = getattr(jobq, call)(db, *given, **options)
    if call == "list_jobs_page":
        pages = [value]
        while pages[-1].cursor is not None:
            pages.append(jobq.list_jobs_page(db, *given, **options, cursor=pages[-1].cursor))
        return [[job.payload for job in page.jobs] for page in pages]
    return summary(call, value)


def without_times(info: Any) -> dict[str, Any]:
    return {name: value for name, value in vars(info).items() if not name.endswith("_at")}


def result_of(info: Any) -> Any:
    try:
        return info.result
    except jobq.ResultDropped:
        return None


def summary(call: str, value: Any) -> Any:
    if call == "list_jobs":
        return [job.payload for job in value]
    if call == "query_jobs":
        return {"payloads": [job.payload for job in value.jobs], "total": value.total}
    if call == "get_batch":
        return value and vars(value)
    if call == "list_batch_members":
        return [{**without_times(member), "id": str(member.id)} for member in value]
    if call == "list_workers":
        return [without_times(worker) for worker in value]
    if call == "list_queues":
        return [summary("get_queue", info) for info in value]
    if call == "explain_job":
        return [reason.kind for reason in value if reason.fix]
    if call == "list_schedules":
        names = ("name", "queue", "cron", "payload")
        return [{name: getattr(schedule, name) for name in names} for schedule in value]
    if isinstance(value, jobq.QueueInfo):
        return {
            "name": value.name,
            "paused": value.paused,
            "ready": value.counts["ready"],
            "completed_total": value.completed_total,
            "max_attempts": value.settings["max_attempts"],
            "rate_limit": value.settings["rate_limit"],
            "lease": value.settings["lease"] // MILLISECOND,
            "has_oldest": value.oldest_ready_age is not None,
        }
    if isinstance(value, jobq.JobInfo):
        names = ("queue", "name", "state", "ended", "round", "attempt", "last_error", "error_kind")
        result = {"result": result_of(value), "result_dropped": value.result_dropped}
        return {"id": str(value.id), **result, **{name: getattr(value, name) for name in names}}
    return str(value) if call == "find_job" and value else value


def run_in_transaction(db: Any, command: dict[str, Any]) -> list[str]:
    jobs = {
        name: jobq.job(
            queue=command["queue"],
            name=name,
            tx=job.tx,
            backoff=BACKOFF,
            **(SEALING if is_sealed(job) else {}),
        )(job.function)
        for name, job in JOBS.items()
    }
    ids = [
        jobs[one["name"]].enqueue(db, one["payload"], **one["options"]) for one in command["jobs"]
    ]
    run_all(db, jobs.values(), command["ahead"], ignore_errors=True)
    return [jobq.get_job(db, job_id).state for job_id in ids]


def follow(job_id: int, after: int) -> None:
    async def read() -> list[jobq.LogLine]:
        return [told(line) async for line in jobq.follow(URL, job_id, after)]

    def told(line: jobq.LogLine) -> jobq.LogLine:
        if line.line_no <= 10:
            tell(event="line", line_no=line.line_no, attempt=line.attempt, line=line.line)
        return line

    lines = list(map(told, jobq.follow(URL, job_id, after))) if THREADS else asyncio.run(read())
    tell(event="followed", lines=len(lines), last=lines[-1].line)


def report(subscription: Any) -> None:
    def told(event: jobq.Event) -> None:
        tell(event="reported", kind=event.event, job=event.job_id and str(event.job_id))

    async def read() -> None:
        async for event in subscription:
            told(event)

    if THREADS:
        for event in subscription:
            told(event)
    else:
        asyncio.run(read())


def perform(command: dict[str, Any]) -> Any:
    cmd = command["cmd"]
    name = command.get("queue")
    options = {"queue": name, **native_options(command.get("options"))}
    job = job_named(command.get("name"), command.get("defaults"))
    driver = command.get("driver") or "psycopg"
    rollback = command.get("end") == "rollback"
    payload = command.get("payload")
    if cmd == "enqueue":
        return str(transact(driver, URL, lambda db: job.enqueue(db, payload, **options), rollback))
    if cmd == "enqueue_many":
        payloads = command["payloads"]
        ids = transact(driver, URL, lambda db: job.enqueue_many(db, payloads, **options), rollback)
        return [str(job_id) for job_id in ids]
    if cmd == "enqueue_each":
        from enqueue_each import enqueue_each  # most adapters never need a pool

        return enqueue_each(URL, job, command)
    if cmd == "batch":

        def batch(db: Any) -> int:
            opened = job.open_batch(db, payload, **options)
            job.enqueue_many(db, command["members"], queue=name, batch=opened)
            jobq.close_batch(db, opened)
            return int(opened)

        return str(transact("psycopg", URL, batch))
    if cmd == "schedule":
        given = command["cron"], payload, command.get("schedule_name")
        transact(driver, URL, lambda db: job.schedule(db, *given, **options))
        return None
    if cmd == "signal":
        given = int(command["job"]), command["name"], *([payload] if "payload" in command else [])
        return transact(driver, URL, lambda db: jobq.signal(db, *given))
    if cmd == "enqueued":
        return transact(driver, URL, lambda db: enqueued(db, job, name))
    if cmd == "client":
        return transact(driver, URL, lambda db: use_client(db, **command))
    if cmd == "run_all":
        return transact(driver, URL, lambda db: run_in_transaction(db, command), True)
    if cmd == "perform":
        result = do.perform(payload, signals=command["signals"])
        return result if THREADS else asyncio.run(result)
    if cmd == "shard_of":
        return jobq.shard_of(int(command["job"]))
    if cmd == "follow":
        threading.Thread(target=follow, args=(int(command["job"]), command["after"])).start()
        return None
    if cmd == "subscribe":
        subscription = jobq.subscribe(URL, name, events=command.get("events"))
        threading.Thread(target=report, args=(subscription,), daemon=True).start()
        return None
    if cmd == "middleware":
        JOBS.update(do=sealed_do, tx=sealed_tx)
        return None
    if cmd == "set_queues":
        return workers[-1].set_queues(command["queues"])
    if cmd == "health":
        return workers[-1].health()
    raise ValueError(f"no command {cmd}")


def answer(command: dict[str, Any]) -> None:
    try:
        tell(id=command["id"], result=perform(command))
    except Exception as error:
        tell(id=command["id"], error={"sqlstate": sqlstate(error), "message": str(error)})


def embed(worker: jobq.Worker) -> None:
    """Runs the worker as if embedded in a framework that handles SIGTERM itself."""

    async def application() -> None:
        def shut_down() -> None:
            serving.cancel()
            worker.stop()

        serving = asyncio.create_task(worker.serve())
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shut_down)
        with contextlib.suppress(asyncio.CancelledError):
            await serving

    asyncio.new_event_loop().run_until_complete(application())


def listen(starts: queue.Queue[Callable[[], None]]) -> None:
    for line in sys.stdin:
        command = json.loads(line)
        if command["cmd"] == "start":
            embedded = (command.get("options") or {}).pop("embedded", False)
            worker = new_worker(command)
            starts.put(functools.partial(embed, worker) if embedded else worker.run_until_signal)
            tell(id=command["id"], result=None)
        elif command["cmd"] == "stop":
            if waits := command.get("wait", True):
                stops.append(command["id"])
            workers[-1].stop(command["grace"] / 1000 if "grace" in command else None)
            if not waits:
                tell(id=command["id"], result=None)
        else:
            threading.Thread(target=answer, args=(command,)).start()
    os._exit(0)


def main() -> None:
    fields = ("job_id", "job_name", "queue", "attempt")
    line = " ".join(["%(relativeCreated)d %(message)s", *(f"{f}=%({f})s" for f in fields)])
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter(line, defaults=dict.fromkeys(fields)))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    tell(event="up", drivers=list(TRANSACTIONS))
    # The runner may send SIGTERM before the worker has installed its own handler.
    signal.signal(signal.SIGTERM, lambda *_: [worker.stop() for worker in workers])
    starts: queue.Queue[Callable[[], None]] = queue.Queue()
    threading.Thread(target=listen, args=(starts,), daemon=True).start()
    mark.set("start")
    try:
        starts.get()()
    except jobq.Stuck:
        os._exit(1)
    for command in stops:
        tell(id=command, result=None)
    tell(event="exit", healthy=workers[-1].health()["healthy"])
    os._exit(0)


if __name__ == "__main__":
    main()
