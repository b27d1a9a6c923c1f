"""Jobs on Citus nodes: runs the checks of shards.py on two nodes, and then adds a third."""

import json
import os
import subprocess

import app
from citus_cluster import Cluster
from load import (
    COMPLETED,
    DATABASES,
    check,
    check_invoices,
    check_progress,
    schedule_invoices,
    stop_and_hang,
)
from servers import TMP


def check_backup(cluster, group):
    """Dumps a node with the page's commands, and restores its jobs on an empty node."""
    database, node, empty = DATABASES[0], cluster.nodes[group], cluster.add_node()
    for program, server in ("pg_dump", node), ("pg_restore", empty):
        command = app.page_code(f"text={program}")
        env = dict(os.environ, NODE_URL=server.url(database, "postgres"))
        subprocess.run(command, shell=True, check=True, cwd=TMP, env=env)
    check(
        empty.value(database, COMPLETED) == node.value(database, COMPLETED),
        "a node's dump has its jobs",
    )
    shard = empty.value(database, "SELECT jobq.adopt(); SELECT jobq.enqueue('ledger') >> 45")
    check(shard == group, "a restored database keeps its shard number", shard)


def check_problems(cluster):
    """Leaves a dead job on the coordinator and on one node, which the page's query must report."""
    database = DATABASES[0]
    cluster.coordinator.sql(database, "SELECT jobq.create_queue('ledger')")
    for server in cluster.coordinator, cluster.nodes[2]:
        server.sql(database, "SELECT jobq.enqueue('ledger', group_key => %s)", server.name)
        server.sql(
            database, "SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('ledger')"
        )
    rows = cluster.coordinator.sql(database, app.page_code("text=run_command_on_all_nodes"))
    keys = {problem["key"] for _, _, result in rows for problem in json.loads(result or "[]")}
    check(
        keys >= {cluster.coordinator.name, cluster.nodes[2].name},
        "the coordinator collects its own problems and the nodes'",
        rows,
    )


def test(load):
    app.build("shards", "citus")
    cluster = Cluster(node_count=2)
    coordinator, nodes = cluster.coordinator, cluster.nodes
    cluster.set_up_nodes()

    load.start(cluster.urls, cluster.env)
    stop_and_hang(nodes[1], others=[nodes[2]])

    schedule_invoices(cluster.node_of)
    cluster.add_node()
    cluster.set_up_nodes()
    check_progress([nodes[1], nodes[2]], "after a node is added")
    load.drain(nodes)
    load.stop()
    cluster.rebalance()
    schedule_invoices(cluster.node_of)
    check_invoices(nodes.values())
    load.start(cluster.urls, cluster.env)
    check_progress(nodes.values(), "after rebalancing")
    load.drain(nodes)
    load.check_effects(nodes, data_servers=[coordinator])
    load.stop()

    jobs = [coordinator.value(database, "SELECT count(*) FROM jobq.jobs") for database in DATABASES]
    check(not any(jobs), "the coordinator has no jobs", jobs)
    check_problems(cluster)
    check_backup(cluster, 3)
