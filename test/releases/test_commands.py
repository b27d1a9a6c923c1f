"""SQL commands work in an updated database, and survive its dump and restore."""

import pytest
from application import count_states, retry_now
from cluster import CURRENT, Cluster, wait_for
from test_finish import restore

WRITE = "INSERT INTO written VALUES ($1 #>> '{}', current_user)"


def test_commands_after_update_and_restore(old):
    with Cluster(CURRENT, old.cluster) as cluster:
        cluster.start()
        cluster.update()
        cluster.sql("""
            CREATE TABLE written (payload text, role name);
            ALTER ROLE app LOGIN;
            GRANT INSERT ON written TO app;
            GRANT EXECUTE ON FUNCTION jobq.create_queue TO app""")

        def call(function, *parameters):
            return cluster.column(f"SELECT jobq.{function}", *parameters, role="app")[0]

        def enqueue(payload, delay=None, after=None):
            function = "enqueue_sql(%s, %s, delay => %s, after => %s::bigint[])"
            return call(function, WRITE, f'"{payload}"', delay, after)

        def expect(*payloads):
            rows = sorted((payload, "app") for payload in payloads)
            wait_for(lambda: sorted(cluster.sql("TABLE written")), rows)
            assert cluster.sql("SELECT * FROM jobq.verify()") == []

        call("schedule_sql('write', '0 0 29 2 *', %s, %s)", WRITE, '"scheduled"')
        call("run_schedule('write')")
        enqueue("at once")
        delayed = enqueue("delayed", delay="1 day")
        enqueue("dependent", after=[delayed])
        expect("scheduled", "at once")

        query = "SELECT * FROM jobq.commands ORDER BY job_id"
        commands = cluster.sql(query)
        assert len(commands) == 4
        restore(cluster, cluster.client("pg_dump", "--no-subscriptions"))
        assert cluster.sql(query) == commands

        call("run_schedule('write')")
        call("run_now(%s::bigint[])", [delayed])
        enqueue("restored")
        expect("scheduled", "at once", "scheduled", "delayed", "dependent", "restored")


def test_commands_of_the_old_release(old):
    if old.build.version < "1.0.0-rc3":
        pytest.skip("that release has no commands")
    script = f"SET TimeZone = 'UTC'; {WRITE}; COMMIT"
    with Cluster(old.build, old.cluster) as cluster:
        cluster.start()
        cluster.sql("CREATE TABLE written (payload text, role name)")
        call = """SELECT jobq.schedule_sql('write', '0 0 29 2 *', %s, '"scheduled"', 'Asia/Tokyo'),
            jobq.pause_queue('sql.write'), jobq.run_schedule('write'),
            jobq.enqueue('sql.write', '"own"'), jobq.enqueue_sql(%s, '"delayed"', delay => '1 d')"""
        cluster.sql(call, script, script)
        cluster.stop()
        cluster.start(CURRENT)
        cluster.update()
        cluster.sql("SELECT jobq.resume_queue('sql.write')")
        retry_now(cluster, "sql@postgres")
        wait_for(lambda: count_states(cluster, "sql.write"), {"completed": 2})
        cluster.sql("SELECT jobq.run_schedule('write')")
        query = "SELECT payload FROM written ORDER BY 1"
        wait_for(lambda: cluster.column(query), ["delayed", "own", "scheduled", "scheduled"])
