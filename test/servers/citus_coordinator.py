"""Jobs on the Citus coordinator: rebalances under load, and then crashes servers during COMMIT."""

from concurrent.futures import ThreadPoolExecutor, wait

import app
from citus_cluster import FORCE_2PC, Cluster
from citus_crashes import check_crashes
from load import (
    ACCOUNTS,
    COMPLETED,
    DATABASES,
    QUEUE_SETTINGS,
    SECONDS_BETWEEN_PAYMENTS,
    check,
    check_invoices,
    check_progress,
    require,
    schedule_invoices,
)

QUEUES = """
    SELECT jobq.create_queue(queue), jobq.grant_queue(queue, 'app', '{enqueue,consume}')
    FROM unnest('{ledger,orders}'::text[]) queue;
    CREATE TABLE orders (account bigint PRIMARY KEY);
    SELECT create_distributed_table('orders', 'account', colocate_with => 'payments');
    GRANT INSERT ON orders TO app"""
# Each order's workflow runs up to its wait for the signal.
RUN_ORDERS = """SELECT s.status, s.payload
    FROM jobq.dequeue('orders', 1000) d, jobq.suspend(d.job_id, d.token, 'paid') s"""


def place_orders(coordinator):
    """Gives each account a row, a unique job and a schedule, unless it has them already."""
    with coordinator.connect(DATABASES[0], "app") as db:
        for account in ACCOUNTS:
            with db.transaction():
                db.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [account])
                db.execute(FORCE_2PC)
                db.execute("SELECT jobq.enqueue('orders', unique_key => %s)", [str(account)])
    schedule_invoices(lambda account: coordinator)


def check_orders(coordinator):
    database = DATABASES[0]
    jobs = coordinator.value(database, "SELECT count(*) FROM jobq.jobs WHERE queue = 'orders'")
    check(jobs == len(ACCOUNTS), "each account has one unique job", jobs)
    signal = "SELECT jobq.signal(jobq.find_job('orders', %s), 'paid', to_jsonb(%s))"
    for account in ACCOUNTS:
        coordinator.sql(database, signal, str(account), account)
    outcomes = coordinator.sql(database, RUN_ORDERS)
    check(
        sorted(outcomes) == [("signal", account) for account in ACCOUNTS],
        "each suspended workflow gets its signal",
        outcomes,
    )
    check_invoices([coordinator])


def check_rebalance(cluster, load):
    coordinator = cluster.coordinator
    # Nothing but the URL distinguishes this application from one on a single plain server.
    load.start(lambda database: {0: coordinator.url(database)})
    check_progress([coordinator], "as a coordinator")
    place_orders(coordinator)
    outcomes = coordinator.sql(DATABASES[0], RUN_ORDERS)
    require(outcomes == [("suspended", None)] * len(ACCOUNTS), "the workflows are suspended")

    new_node = cluster.add_node()
    before = {database: coordinator.value(database, COMPLETED) for database in DATABASES}
    with ThreadPoolExecutor() as threads:
        rebalance = threads.submit(cluster.rebalance)
        while not wait([rebalance], SECONDS_BETWEEN_PAYMENTS).done:
            place_orders(coordinator)
        rebalance.result()
    for database in DATABASES:
        has_moved = "SELECT count(*) > 0 FROM pg_dist_placement WHERE groupid = 2"
        check(
            coordinator.value(database, has_moved)
            and coordinator.value(database, COMPLETED) > before[database],
            f"{database}: jobs run while tenants move to {new_node.name}",
        )
    check_progress([coordinator], "after rebalancing")
    place_orders(coordinator)
    check_orders(coordinator)

    load.drain({0: coordinator})
    load.check_effects({0: coordinator}, data_servers=[coordinator])
    load.stop()
    check(not load.failures, "no payment fails during the rebalance", load.failures)


def test(load):
    app.build("shards")
    cluster = Cluster(node_count=1)
    coordinator = cluster.coordinator
    print("note:", coordinator.value(DATABASES[0], "SELECT citus_version()"))
    for database in DATABASES:
        for statements in app.page_code("text=CREATE TABLE force_2pc"), QUEUES, QUEUE_SETTINGS:
            coordinator.sql(database, statements)
    check_rebalance(cluster, load)
    check_crashes(cluster)
    cluster.stop()
