"""Every job that a release has stored finishes correctly, after an update and after a restore."""

import re

import psycopg
import pytest
from application import (
    FRAMEWORKS,
    LANGUAGES,
    TASKS,
    check_workflows,
    count_states,
    install_outbox,
    outbox_errors,
    outbox_rows,
    retry_now,
    running,
    send_through_outbox,
    wake_workflows,
    workflows_have_ended,
)
from cluster import CURRENT, Cluster, wait_for


def update(cluster):
    """Update the database, once the outbox has tried to deliver a job to the old version."""
    send_through_outbox(cluster, "received", "before the update")
    wait_for(lambda: outbox_errors(cluster) > 0 or len(outbox_rows(cluster)) == 3, True)
    cluster.update()
    install_outbox(cluster)
    send_through_outbox(cluster, "received", "after the update")


def restore(cluster, dump):
    """Restore and adopt the dump, without the grants on functions whose arguments have changed."""
    cluster.create_database("fresh")
    signatures = cluster.column(
        """SELECT format('%I(%s)', proname, pg_get_function_identity_arguments(oid))
        FROM pg_proc WHERE pronamespace = 'jobq'::regnamespace""",
        database="fresh",
    )
    script = cluster.path / "dump.sql"
    with script.open("w") as file:
        for line in dump.split("\n"):
            grant = re.match(r"(?:GRANT|REVOKE) ALL ON FUNCTION jobq\.(.*\))", line)
            if not grant or grant[1] in signatures:
                print(line, file=file)

    cluster.database = "restored"
    cluster.create_database("restored", extension=False)
    cluster.client("psql", "-Xq", "-vON_ERROR_STOP=1", "--single-transaction", "-f", script)
    cluster.sql("SELECT jobq.adopt()")


@pytest.fixture(scope="module", params=["updated", "restored"])
def how(request):
    return request.param


@pytest.fixture(scope="module")
def new(old, how):
    """A cluster on the current build. The tests share it, so each one keeps to its own queues."""
    with Cluster(CURRENT, old.cluster) as cluster:
        cluster.start()
        if how == "updated":
            update(cluster)
        else:
            restore(cluster, old.dump)
        yield cluster
        assert cluster.sql("SELECT * FROM jobq.verify()") == []


def drain(cluster, queue):
    """Complete the queue's jobs one at a time, and return their payloads."""
    payloads = []

    def complete_next():
        for job_id, token, payload in cluster.sql(
            "SELECT job_id, token, payload FROM jobq.dequeue(%s)", queue
        ):
            query = "SELECT jobq.complete(%s, %s, to_jsonb(%s::text))"
            assert cluster.column(query, job_id, token, payload) == [True]
            payloads.append(payload)
        return count_states(cluster, queue).keys() - {"completed", "cancelled"}

    wait_for(complete_next, set())
    return payloads


def complete_held(cluster, how, queue):
    """Complete the queue's running jobs with their old tokens, and return their payloads."""
    if how == "restored":  # adopt() has released their leases
        return []
    rows = cluster.sql(
        """SELECT payload, jobq.complete(job_id, token, payload) FROM held
        WHERE queue = %s ORDER BY position""",
        queue,
    )
    return [payload for payload, is_completed in rows if is_completed]


@pytest.mark.parametrize("language", LANGUAGES)
def test_workflows(old, new, language):
    wake_workflows(new, language)
    with running(new, language, "open") as effects:
        wait_for(lambda: workflows_have_ended(new, language), True)
    check_workflows(new, language, old.effects[language] + effects, old.build)


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_tasks(old, new, framework):
    jobs = sum(count_states(new, framework).values())
    retry_now(new, framework)
    with running(new, framework, "open") as effects:
        wait_for(lambda: count_states(new, framework), {"completed": jobs})

    expected = sorted(f"{task} ship" for task in TASKS)
    assert sorted(old.effects[framework] + effects) == expected
    if framework == "django":  # Celery has its own result backends
        query = "SELECT result FROM jobq.jobs WHERE starts_with(queue, 'django')"
        assert sorted(new.column(query)) == expected


def test_plain_jobs(new, how):
    for key in "unique", "reserved":
        query = "SELECT status FROM jobq.enqueue_many('sql_plain', '[0]', unique_keys => ARRAY[%s])"
        assert new.column(query, key) == ["duplicate"]
    retry_now(new, "sql_plain")
    finished = complete_held(new, how, "sql_plain") + drain(new, "sql_plain")
    assert sorted(finished) == "dead delayed ready reserved retrying running unique".split()
    query = """SELECT state, result FROM jobq.jobs
        WHERE queue = 'sql_plain' AND payload <@ '["completed", "cancelled"]' ORDER BY 1"""
    assert new.sql(query) == [("cancelled", None), ("completed", "completed")]


def test_redriven_jobs(new, how):
    retry_now(new, "sql_redriven")
    finished = complete_held(new, how, "sql_redriven") + drain(new, "sql_redriven")
    assert sorted(finished) == ["redriven delayed", "redriven ready", "redriven running"]


def test_fifo_group(new, how):
    finished = complete_held(new, how, "sql_fifo") + drain(new, "sql_fifo")
    assert finished == ["fifo 1", "fifo 2", "fifo 3", "fifo 4"]


def test_blocked_and_paused_groups(new):
    assert new.sql("SELECT * FROM jobq.dequeue('sql_groups')") == []
    new.sql("SELECT jobq.unblock_group('sql_groups', 'blocked')")
    new.sql("SELECT jobq.resume_group('sql_groups', 'paused')")
    by_group = sorted(drain(new, "sql_groups"), key=lambda payload: payload.split()[0])
    assert by_group == ["blocked 1", "blocked 2", "paused 1", "paused 2"]


def test_batch_and_dependency(new):
    assert count_states(new, "sql_batch") == {"completed": 1, "ready": 1, "pending": 2}
    assert drain(new, "sql_batch") == ["batch 2", "batch 3", "batch 4"]


def test_sql_worker_keeps_its_children(new):
    assert drain(new, "sql_children") == ["child 1", "child 2"]
    results = new.column("""
        SELECT child.result FROM jobq.dequeue('parents', wait => '30 s') parent,
            jobq.await(parent.job_id, token, jobq.spawn(parent.job_id, token, 'children',
                '[{"queue": "sql_children", "payload": "child 1"},
                  {"queue": "sql_children", "payload": "child 2"}]')) child""")
    assert results == ["child 1", "child 2"]
    assert count_states(new, "sql_children") == {"completed": 2}


def test_schedule(new):
    query = "SELECT name, timezone, next_run_at > now() FROM jobq.schedules"
    assert new.sql(query) == [("leap day", "Europe/Paris", True)]
    new.sql("SELECT jobq.run_schedule('leap day')")
    assert drain(new, "scheduled") == ["scheduled", "scheduled"]


def test_in_database_handler(new):
    new.sql("SELECT jobq.resume_queue('handled')")
    wait_for(lambda: count_states(new, "handled"), {"completed": 1})
    assert new.column("SELECT payload FROM handled") == ["handled"]


def test_outbox(new, how):
    late = ["before the update", "after the update"] if how == "updated" else []
    wait_for(lambda: outbox_rows(new), [True, False] + [True] * len(late))
    assert drain(new, "received") == ["received", *late]

    new.sql("SELECT jobq.create_queue('missing')")
    new.sql("SELECT jobq.grant_queue('missing', 'sender', '{enqueue}')")
    assert new.column("SELECT jobq.retry_outbox()") == [1]
    assert drain(new, "missing") == ["refused"]


def test_grants_and_application_objects(new, how):
    new.sql("SELECT jobq.enqueue('app', '\"mine\"')", role="app")
    query = "SELECT my_release(job_id, token) FROM jobq.dequeue('app')"
    assert new.column(query, role="app") == ["ok"]
    for view in "my_status", "my_metrics":
        assert new.sql(f"SELECT * FROM {view} WHERE queue = 'app'", role="app")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        new.sql("SELECT jobq.enqueue('app')", role="sender")

    assert new.sql("SELECT queue, payload FROM my_jobs", role="app") == [("app", "mine")]
    if how == "updated":  # a restore may leave out the REVOKE on release()
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="function release"):
            new.sql("SELECT jobq.release(1, 1)", role="sender")
