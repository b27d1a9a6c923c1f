"""Crashes a server during a COMMIT that spans the coordinator's jobs and a node's rows.

To choose the moment, we make one server wait for a synchronous standby that never connects. Its
part of the commit is then in its WAL, but the other server cannot take the next step.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from citus_cluster import FORCE_2PC
from load import DATABASES, check, require
from servers import becomes

DATABASE = DATABASES[0]
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"

# By default, the node commits before the coordinator. With two-phase commit, the node prepares, the
# coordinator commits, and then the node commits.
CASES = [
    # two-phase commit, who waits, who crashes, a producer's (rows, jobs), a handler's rows
    (False, "node", "coordinator", (1, 0), 2),
    (False, "node", "node", (1, 0), 2),
    (True, "node", "coordinator", (0, 0), 1),
    (True, "node", "node", (0, 0), 1),
    (True, "coordinator", "coordinator", (1, 1), 1),
]


@contextmanager
def commits_held(server):
    """Makes the application's new sessions on this server wait for the standby."""
    alter_role = "SET citus.enable_ddl_propagation = off; ALTER ROLE app"
    server.sql(DATABASE, f"{alter_role} SET synchronous_commit = on")
    try:
        yield
    finally:
        server.sql(DATABASE, f"{alter_role} RESET synchronous_commit")
        server.sql(DATABASE, f"SELECT pg_terminate_backend(pid) {WAITING}")


def check_crash(cluster, account, two_phase, waits, crashes, enqueued, handled):
    """Interrupts the commits of a producer and a transactional handler, and checks the outcome."""
    coordinator, node = cluster.coordinator, cluster.node_of(account)
    servers = {"coordinator": coordinator, "node": node}
    queue = f"crash{account}"

    def count(rows):
        return coordinator.value(DATABASE, f"SELECT count(*) FROM {rows}")

    def commit(table, call):
        with coordinator.connect(DATABASE, "app") as db, db.transaction():
            db.execute(f"INSERT INTO {table} (account, cents) VALUES ({account}, 1)")
            if two_phase:
                db.execute(FORCE_2PC)
            db.execute(f"SELECT jobq.{call}")

    def dequeue():
        """Leases the job if it is available, and returns a list with the call to complete it."""
        rows = coordinator.sql(DATABASE, f"SELECT job_id, token FROM jobq.dequeue('{queue}')")
        return [f"complete({job_id}, {token})" for job_id, token in rows]

    def retry_until_completed():
        for call in dequeue():
            commit("ledger", call)
        return count(f"jobq.jobs WHERE queue = '{queue}' AND state = 'completed'")

    coordinator.sql(
        DATABASE,
        f"""SELECT jobq.create_queue('{queue}', lease => '2 s');
        SELECT jobq.grant_queue('{queue}', 'app', '{{consume}}'), jobq.enqueue('{queue}')""",
    )
    with ThreadPoolExecutor() as threads, commits_held(servers[waits]):
        threads.submit(commit, "payments", f"enqueue('ledger', group_key => '{account}')")
        threads.submit(commit, "ledger", *dequeue())
        require(
            becomes(lambda: servers[waits].value(DATABASE, f"SELECT count(*) {WAITING}") == 2),
            f"both commits wait on the {waits}",
        )
        servers[crashes].crash()
        servers[crashes].start()

    def is_recovered():
        coordinator.sql(DATABASE, "SELECT recover_prepared_transactions()")  # or wait a minute
        return not node.sql(DATABASE, "SELECT FROM pg_prepared_xacts")

    require(becomes(is_recovered), "no prepared transaction remains")
    require(becomes(retry_until_completed), "the handler's job completes")
    case = f"{'two' if two_phase else 'one'}-phase, {waits} waits, {crashes} crashes"
    found = (
        count(f"payments WHERE account = {account}"),
        count(f"jobq.jobs WHERE group_key = '{account}'"),
    )
    check(found == enqueued, f"{case}: a producer's rows and jobs are {enqueued}", found)
    found = count(f"ledger WHERE account = {account}")
    check(found == handled, f"{case}: a handler's write count is {handled}", found)


def check_crashes(cluster):
    for server in cluster.coordinator, *cluster.nodes.values():
        server.sql(DATABASE, "ALTER SYSTEM SET synchronous_commit = local")
        server.sql(DATABASE, "ALTER SYSTEM SET synchronous_standby_names = absent")
        server.crash()
        server.start()
    for account, case in enumerate(CASES, start=1000):
        check_crash(cluster, account, *case)
