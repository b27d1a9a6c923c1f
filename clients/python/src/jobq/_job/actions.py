"""The operations that a worker performs on its jobs, and the SQL to send them in batches.

Transactional handlers use the same statements, with a batch size of one.
"""

import enum
from collections.abc import Iterable, Sequence
from typing import Any

from .. import _text


class Action(enum.IntEnum):
    """Operation types, in the order they are sent. The comments list each type's arguments.

    Actions that need the lease must precede those that release it. COMPLETE precedes the other
    outcomes, because they also release the remaining jobs in a group lease.
    """

    # Like READ_JOB, for a job that has just been claimed. It need not wait for others' commits.
    READ_CLAIMED_JOB = enum.auto()
    PROGRESS = enum.auto()  # value
    START_STEP = enum.auto()  # name, this run's starts, max_attempts
    SPAWN = enum.auto()  # step name, child jobs, the child jobs' queue
    FINISHED_WAITS = enum.auto()  # fetches the results of earlier waits and child jobs
    DISCARDED_CHILD = enum.auto()  # the IDs of dead child jobs
    UPDATE = enum.auto()  # log lines as a JSON array, the last line's sequence number, cost
    STEP = enum.auto()  # name, result
    CHECKPOINT = enum.auto()  # name, value
    COMPLETE = enum.auto()  # result
    SUSPEND = enum.auto()  # name, timeout, run_at, any_of
    AWAIT = enum.auto()  # step name, child jobs, the child jobs' queue
    CONTINUE_AS_NEW = enum.auto()  # payload, delay, headers
    FAIL = enum.auto()  # error, retry_in, retry
    COOL_DOWN = enum.auto()  # queue, group key, delay; must take effect before RELEASE
    RELEASE = enum.auto()  # delay, reason, whether the job could not get its transaction
    RELEASE_UNHANDLED = enum.auto()  # delay, reason; for a job that the worker cannot run
    READ_JOB = enum.auto()  # fetches the job's state and attempts, which a claim does not return
    RESULT_FITS = enum.auto()  # queue, result
    # A barrier: sends nothing, but waits until earlier operations on the job's lease have been
    # sent.
    FLUSH = enum.auto()
    # Sent before a transactional handler locks its job, to flush the job's buffered log lines and
    # cost. If the handler's transaction already holds the lock, the response returns those updates
    # instead, as (action, *arguments) rows, and the handler must write them itself.
    HAND_OVER = enum.auto()
    # Never queued. Makes a pending HAND_OVER respond now, with all updates that may not be stored.
    # That includes the progress unless the argument is None.
    END_HAND_OVER = enum.auto()
    QUERY = enum.auto()  # any statement, followed by its parameters; never batched


WAIT_ACTIONS = (Action.SUSPEND, Action.AWAIT, Action.CONTINUE_AS_NEW)  # may release the lease
SAVE_ACTIONS = (Action.STEP, Action.CHECKPOINT, Action.SPAWN, Action.AWAIT)  # store a step


def _unnest_sql(**columns: str) -> str:
    """Builds a FROM item that unnests the job IDs, tokens and `columns`, with ordinality `n`."""
    columns = {"job": "bigint", "token": "bigint", **columns}
    # Without the sub-selects, the planner would parse each array to estimate its length, and would
    # keep replanning for small batches.
    arrays = (
        f"(SELECT ${i}::text::{sql_type}[])" for i, sql_type in enumerate(columns.values(), 1)
    )
    return f"unnest({', '.join(arrays)}) WITH ORDINALITY x ({', '.join(columns)}, n)"


_READ_JOB_SQL = f"""SELECT n::text, NULL, to_json(j)::text
    FROM {_unnest_sql()}, LATERAL (
        SELECT job_id, queue, name, state, priority, headers, worker, failures, result,
            enqueued_at, started_at, finished_at
        FROM jobq.job(job)) j"""

# Each statement returns (position, status, payload) rows. It may omit the row for an outcome that
# needs no further handling.
_ACTION_STATEMENTS = {
    Action.UPDATE: f"""SELECT n::text,
        CASE WHEN lines IS NOT NULL THEN jobq.log(job, token, lines, seq)::text END,
        CASE WHEN cost IS NOT NULL THEN jobq.set_cost(job, token, cost)::text END
        FROM {_unnest_sql(lines="jsonb", seq="int", cost="int")}""",
    Action.PROGRESS: f"""SELECT n::text, jobq.progress(job, token, value)::text, NULL
        FROM {_unnest_sql(value="jsonb")}""",
    Action.STEP: f"""SELECT n::text, jobq._step(job, token, name, value, false), NULL
        FROM {_unnest_sql(name="text", value="jsonb")}""",
    Action.START_STEP: f"""SELECT n::text, jobq._start_step(job, token, name, starts, max), NULL
        FROM {_unnest_sql(name="text", starts="int", max="int")}""",
    Action.CHECKPOINT: f"""SELECT n::text, jobq._step(job, token, name, value, true), NULL
        FROM {_unnest_sql(name="text", value="jsonb")}""",
    # As for AWAIT, the status is null if the children's queue has to be created first.
    Action.SPAWN: f"""SELECT n::text, CASE WHEN NOT jobq._can_create_queue(queue)
            THEN jobq._spawn(job, token, name, jobs) END, NULL
        FROM {_unnest_sql(name="text", jobs="jsonb", queue="text")}""",
    Action.FINISHED_WAITS: f"""SELECT n::text, NULL, jobq._finished_waits(job, token)
        FROM {_unnest_sql()}""",
    Action.DISCARDED_CHILD: f"""SELECT n::text, NULL,
        jobq._discarded_child(job, token, ids::bigint[]) FROM {_unnest_sql(ids="text")}""",
    Action.SUSPEND: f"""SELECT n::text, status, payload::text
        FROM {_unnest_sql(name="text", timeout="interval", run_at="timestamptz", any_of="text")},
            jobq.suspend(job, token, name, timeout, run_at, any_of::text[])""",
    # The status is null if the children's queue has to be created first.
    Action.AWAIT: f"""SELECT n::text, status, payload
        FROM {_unnest_sql(name="text", jobs="jsonb", queue="text")}, LATERAL (
            SELECT min(status) AS status,
                json_agg(json_build_array(job_id, state, result, error) ORDER BY i)::text AS payload
            FROM jobq.await(job, token, jobq.spawn(job, token, name, jobs))
                WITH ORDINALITY a (status, job_id, state, result, error, i)
            WHERE NOT jobq._can_create_queue(queue)) children""",
    # This ends the run as the other waits do, so it gets their status.
    Action.CONTINUE_AS_NEW: f"""SELECT n::text,
        replace(jobq.continue_as_new(job, token, value, delay, headers), 'continued', 'suspended'),
        NULL FROM {_unnest_sql(value="jsonb", delay="interval", headers="jsonb")}""",
    Action.FAIL: """SELECT n, status, NULL
        FROM jobq.fail_many($1, $2, errors => $3, retry_ins => $4, retries => $5)
            WITH ORDINALITY r (job_id, status, n)
        WHERE status IN ('lost', 'out_of_order', 'dead', 'blocked')""",
    Action.COOL_DOWN: f"""SELECT n::text,
        jobq.cool_down(queue, least(delay, '1 day'), group_key)::text, NULL
        FROM {_unnest_sql(queue="text", group_key="text", delay="interval")}""",
    Action.RELEASE: f"""SELECT positions[i]::text, status, NULL
        FROM (SELECT delay, reason, no_tx, array_agg(job) AS jobs, array_agg(token) AS tokens,
                array_agg(n) AS positions
            FROM {_unnest_sql(delay="interval", reason="text", no_tx="boolean")}
            GROUP BY delay, reason, no_tx ORDER BY min(n)) alike,
            jobq.release_many(jobs, tokens, delay, reason, no_transaction => no_tx)
                WITH ORDINALITY r (job_id, status, i)
        WHERE status <> 'ok'""",
    # Jobs with the same reason share the longest delay.
    Action.RELEASE_UNHANDLED: f"""SELECT positions[i]::text, status, NULL
        FROM (SELECT max(delay) AS delay, reason, array_agg(job) AS jobs,
                array_agg(token) AS tokens, array_agg(n) AS positions
            FROM {_unnest_sql(delay="interval", reason="text")}
            GROUP BY reason ORDER BY min(n)) alike,
            jobq.release_many(jobs, tokens, delay, reason, no_handler => true)
                WITH ORDINALITY r (job_id, status, i)
        WHERE status <> 'ok'""",
    Action.READ_CLAIMED_JOB: _READ_JOB_SQL,
    Action.READ_JOB: _READ_JOB_SQL,
    Action.RESULT_FITS: f"""SELECT n::text, jobq._result_fits(queue, result)::text, NULL
        FROM {_unnest_sql(queue="text", result="jsonb")}""",
}


def build_statement(action: Action, rows: Iterable[Sequence[Any]]) -> tuple[str, list[str | None]]:
    """Returns the SQL and parameters for a batch of (job ID, token, *arguments) rows.

    Not valid for COMPLETE, FLUSH, HAND_OVER or END_HAND_OVER.
    """
    if action is Action.QUERY:
        ((_, _, sql, *parameters),) = rows
        return sql, parameters
    return _ACTION_STATEMENTS[action], [
        _text.array_literal(column) for column in zip(*rows, strict=True)
    ]
