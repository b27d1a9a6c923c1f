"""The update script is current, and its generator handles each kind of change."""

import runpy
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import CURRENT, HERE, Build, Cluster
from test_update import read_catalog

SCRIPT = HERE.parents[1] / "scripts/update_script.py"
generate = runpy.run_path(SCRIPT)["generate"]

OLD = """
CREATE TABLE jobq_internal.t (a int);
CREATE VIEW jobq.star AS SELECT * FROM jobq_internal.t;
CREATE VIEW jobq.nested AS SELECT s.* FROM jobq.star s;
-- It's a comment; with a semicolon.
CREATE FUNCTION jobq.grows(a text DEFAULT ',)') RETURNS TABLE (b int, x int)
    LANGUAGE sql AS $$SELECT 1, 1;$$;
COMMENT ON FUNCTION jobq.grows IS 'Old; it''s short.';
CREATE FUNCTION jobq.calls() RETURNS int LANGUAGE sql
BEGIN ATOMIC
SELECT g.b FROM jobq.grows() g;
END;
CREATE PROCEDURE jobq.waits() LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION jobq._retyped() RETURNS int LANGUAGE sql AS 'SELECT 1';
COMMENT ON FUNCTION jobq._retyped IS 'Unchanged.';
CREATE FUNCTION jobq.untouched() RETURNS int LANGUAGE sql AS 'SELECT 1';
"""
NEW = (
    OLD.replace("(a int)", "(a int, z int)")
    .replace("',)')", "'', c int DEFAULT 0)")
    .replace("x int)", "x int, d int)")
    .replace("1;$$", "1, 2$$")
    .replace("Old;", "New;")
    .replace("waits()", "waits(n int DEFAULT 1)")
    .replace("_retyped() RETURNS int", "_retyped() RETURNS bigint")
    + "CREATE VIEW jobq.added AS SELECT 1;"
    + "CREATE FUNCTION jobq.adds() RETURNS int LANGUAGE sql RETURN 1;"
)
GRANT = "GRANT EXECUTE ON ROUTINE jobq.adds TO PUBLIC;\n"
HANDWRITTEN = (
    "ALTER TABLE jobq_internal.t ADD z int;\nDROP FUNCTION jobq._retyped;\n@changes\n" + GRANT
)


def test_committed_script_is_current():
    subprocess.run([sys.executable, SCRIPT, "--check"], check=True)


def test_generated_script_reaches_a_fresh_catalog():
    script = generate([OLD], NEW, HANDWRITTEN)
    assert "untouched" not in script
    old, new = f"{CURRENT.version}a", f"{CURRENT.version}b"  # the library ignores the suffix
    with Cluster(Build("planted", CURRENT.version)) as cluster:
        share = Path(cluster.client("pg_config", "--sharedir").strip(), "extension")
        install = (share / f"jobq--{CURRENT.version}.sql").read_text()
        end = "-- Last part of the extension script"
        (share / f"jobq--{old}.sql").write_text(install.replace(end, OLD + end))
        (share / f"jobq--{new}.sql").write_text(install.replace(end, NEW + end) + GRANT)
        (share / f"jobq--{old}--{new}.sql").write_text(script)
        cluster.start()
        for name, version in ("shop", old), ("fresh", new):
            cluster.create_database(name, extension=False)
            cluster.sql(f"CREATE EXTENSION jobq VERSION '{version}'", database=name)
        cluster.sql(f"ALTER EXTENSION jobq UPDATE TO '{new}'")
        assert read_catalog(cluster) == read_catalog(cluster, "fresh")


@pytest.mark.parametrize(
    "edit", [("(a text", "(c int, a text"), ("(a text", "(a bytea"), ("(b int", "(e int")]
)
def test_signature_may_only_grow(edit):
    with pytest.raises(SystemExit, match="can only append .* jobq.grows"):
        generate([OLD], OLD.replace(*edit), "")


def test_no_change_needs_no_script():
    assert generate([OLD], "-- A new comment.\n" + OLD, "") == ""
