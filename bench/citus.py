"""Prints each Citus server's CPU time per job, as a Markdown table. Run it with citus.sh.

The workload is the sharding page's Node.js code: one transaction inserts a row and enqueues a job
in a FIFO group, and a transactional handler inserts another row.
"""

import os
import statistics
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import app
from citus_cluster import Cluster
from load import UNFINISHED
from servers import becomes

LANGUAGE = "js"
JOBS, ACCOUNTS, PRODUCERS, RUNS = 12000, 1200, 8, 3


def cpu_seconds(server):
    """Returns the CPU time of the server's processes, including those that have exited."""
    ticks = 0
    for pid in server.pids():
        with suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
            ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
    return ticks / os.sysconf("SC_CLK_TCK")


def microseconds_per_job(cluster, application):
    """Runs the jobs, and returns a figure for the coordinator and for each node."""
    servers = [cluster.coordinator, *cluster.nodes.values()]
    before = [cpu_seconds(server) for server in servers]
    with ThreadPoolExecutor(PRODUCERS) as threads:
        list(threads.map(lambda n: application.call("pay", n % ACCOUNTS, 1), range(JOBS)))
    if not becomes(lambda: not any(node.value(LANGUAGE, UNFINISHED) for node in servers[1:])):
        raise SystemExit("the jobs did not finish")
    return [(cpu_seconds(s) - start) / JOBS * 1e6 for s, start in zip(servers, before)]


app.build("shards", "citus")
cluster = Cluster(node_count=1)
print("| Nodes | Coordinator | Node 1 | Node 2 | Node 3 |\n|---|---:|---:|---:|---:|")
for node_count in 1, 2, 3:
    if node_count > 1:
        cluster.add_node()
        cluster.set_up_nodes()
        cluster.rebalance()
    application = app.App(LANGUAGE, cluster.urls(LANGUAGE), cluster.env(LANGUAGE))
    microseconds_per_job(cluster, application)  # fills the cache of tenants
    runs = [microseconds_per_job(cluster, application) for _ in range(RUNS)]
    application.stop()
    cells = [f"{statistics.median(figures):,.0f} µs" for figures in zip(*runs)]
    print("|", " | ".join([str(node_count), *cells, *[""] * (3 - node_count)]), "|")
