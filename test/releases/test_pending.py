"""Between the restart and ALTER EXTENSION, jobq refuses a release candidate's database cleanly."""

import re

import psycopg
import pytest
from application import outbox_errors, send_through_outbox
from cluster import CURRENT, Cluster, wait_for

# A sample argument for each type. The queue and jobs need not exist, because the calls must fail
# before they look anything up.
SAMPLES = {
    "text": "q",
    "text[]": "{ready}",
    "jsonb": "[1]",
    "integer": "1",
    "integer[]": "{1}",
    "bigint": "1",
    "bigint[]": "{1}",
    "boolean": "true",
    "interval": "1 s",
    "timestamp with time zone": "2100-01-01",
    "uuid": "00000000-0000-0000-0000-000000000000",
}

# discard_outbox() is plain SQL. It never calls the library, and works as it did in the old release.
PUBLIC_FUNCTIONS = """
    SELECT proname, prokind, ARRAY(
        SELECT format_type(type, NULL) FROM unnest(proargtypes::oid[]) type
        LIMIT pronargs - pronargdefaults)
    FROM pg_proc WHERE pronamespace = 'jobq'::regnamespace AND NOT starts_with(proname, '_')
        AND 'discard_outbox' <> proname"""


@pytest.fixture(scope="module")
def pending(old):
    if "-rc" not in old.build.version or old.build.version == CURRENT.version:
        pytest.skip("only an earlier release candidate is certain to be refused")
    with Cluster(CURRENT, old.cluster) as cluster:
        cluster.configure(log_min_messages="debug1")  # logs each background worker's start
        cluster.start()
        yield cluster


def test_every_function_asks_for_the_update(pending):
    functions = pending.sql(PUBLIC_FUNCTIONS)
    assert len(functions) > 50
    wrong = []
    for name, kind, types in functions:
        samples = SAMPLES | ({"text": "@daily"} if name == "schedule_next" else {})
        arguments = ", ".join(f"'{samples[type]}'::{type}" for type in types)
        try:
            pending.sql(f"{'CALL' if kind == 'p' else 'SELECT'} jobq.{name}({arguments})")
            wrong.append(f"{name}() succeeded")
        except psycopg.Error as error:
            message = error.diag.message_primary
            if error.sqlstate != "55000" or "ALTER EXTENSION" not in message:
                wrong.append(f"{name}() raised {error.sqlstate}: {message}")
    assert not wrong, "\n".join(wrong)


def test_background_workers_stay_quiet(pending):
    # The subscription retries once a second, so jobq's workers have had as long to misbehave.
    send_through_outbox(pending, "received", "early")
    wait_for(lambda: outbox_errors(pending) >= 6, True)
    log = pending.log.read_text()
    starts = re.findall(r'starting background worker process "(jobq .*)"', log)
    assert max(map(starts.count, starts)) <= 2, starts
    messages = re.findall(r"\] jobq [\w ]+ (?:LOG|WARNING|ERROR|FATAL): .*", log)
    assert len(messages) <= 2, messages


def test_pg_dump_works(pending):
    assert '"redriven ready"' in pending.client("pg_dump")
