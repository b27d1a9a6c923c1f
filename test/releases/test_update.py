"""ALTER EXTENSION produces a fresh installation's catalog, and changes no data."""

from difflib import unified_diff
from pathlib import Path

import psycopg
import pytest
from cluster import CURRENT, HERE, Build, Cluster


def read_catalog(cluster, database=None):
    return cluster.column((HERE.parent / "t/update/catalog.sql").read_text(), database=database)


def compare_with_fresh_installation(cluster):
    """Fail with a list of the objects that differ from those in a fresh installation."""
    cluster.create_database("fresh")
    cluster.run_file(HERE / "privileges.sql", "fresh")
    updated, fresh = set(read_catalog(cluster)), set(read_catalog(cluster, "fresh"))
    assert len(fresh) > 1000
    if updated != fresh:
        only_updated = "\n".join(sorted(updated - fresh)).splitlines()
        only_fresh = "\n".join(sorted(fresh - updated)).splitlines()
        # Keep all the context, because an object's name is on its first line.
        diff = unified_diff(only_updated, only_fresh, "updated", "fresh", n=10000, lineterm="")
        pytest.fail(
            "The updated database differs from a fresh installation. Run `make generate`, after "
            "writing any table changes as src/sql/README.md describes.\n" + "\n".join(diff),
            pytrace=False,
        )


def list_columns(cluster):
    """Return the columns of jobq's tables and sequences, except those that hold row addresses."""
    return cluster.sql("""
        SELECT c.oid::regclass::text, string_agg(quote_ident(attname), ', ')
        FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind IN ('r', 'S')
            AND atttypid <> ALL ('{tid,tid[]}'::regtype[]) AND attname <> 'log_cnt'
        GROUP BY 1""")


def read_rows(cluster, columns):
    query = "SELECT to_jsonb(t)::text FROM (SELECT {} FROM {}) t ORDER BY 1"
    with cluster.connect() as db:
        return {
            table: db.execute(query.format(names, table)).fetchall() for table, names in columns
        }


@pytest.fixture
def still(old):
    """A copy of the cluster, on the old build, with jobq's background workers turned off."""
    with Cluster(old.build, old.cluster) as cluster:
        cluster.configure(**{"jobq.enabled": "off"})
        cluster.start()
        yield cluster


def restart(cluster, build):
    cluster.stop()
    cluster.start(build)


def test_catalog_equals_a_fresh_installation(still):
    restart(still, CURRENT)
    still.update()
    compare_with_fresh_installation(still)


def test_comparison_catches_a_change_that_the_update_script_lacks(still):
    planted = Build("planted", CURRENT.version)
    restart(still, planted)
    share = Path(still.client("pg_config", "--sharedir").strip())
    with (share / f"extension/jobq--{planted.version}.sql").open("a") as script:
        script.write("CREATE INDEX IF NOT EXISTS planted ON jobq_internal.pause (since);\n")
    still.update()
    with pytest.raises(pytest.fail.Exception, match=r"(?m)^\+index CREATE INDEX planted "):
        compare_with_fresh_installation(still)


def test_views_do_not_inflate_a_dump(still):
    still.run_file(HERE.parent / "lib/user_views.sql")
    restart(still, CURRENT)
    still.update()
    dump = still.path / "shop.dump"
    still.client("pg_dump", "--format=custom", "--file", dump)
    assert dump.stat().st_size < 1e6


def test_every_row_is_unchanged(still):
    columns = list_columns(still)
    before = read_rows(still, columns)
    assert before["jobq_internal.job"]
    restart(still, CURRENT)
    still.update()
    assert read_rows(still, columns) == before
    assert still.sql("SELECT * FROM jobq.verify()") == []


def test_unknown_layout_is_refused(old, still):
    if old.build.version != "1.0.0-rc1":
        pytest.skip("only 1.0.0-rc1 has had layouts that cannot be updated")
    still.sql("ALTER FUNCTION jobq_internal.begin_update RENAME TO renamed")
    columns = list_columns(still)
    before = read_catalog(still), read_rows(still, columns)
    restart(still, CURRENT)

    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        still.update()
    assert (read_catalog(still), read_rows(still, columns)) == before

    still.sql("DROP SUBSCRIPTION jobq_outbox")
    still.sql("DROP EXTENSION jobq CASCADE")
    still.sql("CREATE EXTENSION jobq")
    still.sql("SELECT jobq.create_queue('new'), jobq.enqueue('new')")
    assert still.sql("SELECT queue, state FROM jobq.jobs") == [("new", "ready")]


def test_an_inbox_that_was_already_full_is_reported(old):
    with Cluster(old.build, old.cluster) as cluster:
        cluster.start()
        cluster.sql("SELECT jobq.create_queue('inbox')")
        (job,) = cluster.column("SELECT jobq.enqueue('inbox')")
        cluster.sql("SELECT count(jobq.signal(%s, 'item')) FROM generate_series(1, 1000)", job)
        cluster.stop()
        cluster.start(CURRENT)
        cluster.update()
        query = "SELECT job_id FROM jobq.problems() WHERE kind = 'full_inbox'"
        assert cluster.column(query) == [job]
