"""Sets up a Citus cluster with jobq, as the sharding page describes."""

import itertools

from app import page_code
from load import DATABASES, QUEUE_SETTINGS, TABLES
from servers import SOCKETS, PlainServer

FORCE_2PC = page_code("text=DELETE FROM force_2pc")
SETTINGS = {
    "shared_preload_libraries": "citus,jobq",
    "wal_level": "logical",  # for rebalancing
    "citus.local_hostname": SOCKETS,
    "citus.node_conninfo": "sslmode=disable",
    "citus.enable_statistics_collection": "off",
}


class Cluster:
    """A coordinator with distributed tables. `nodes` maps group IDs to servers."""

    server_numbers = itertools.count()

    def __init__(self, node_count):
        self.coordinator = self.new_server("jobq", "citus")  # a database that already had jobq
        self.nodes = {}
        for database in DATABASES:
            self.coordinator.sql(
                database,
                "SELECT citus_set_coordinator_host(%s, %s)",
                self.coordinator.host,
                self.coordinator.port,
            )
        for _ in range(node_count):
            self.add_node()
        for database in DATABASES:
            self.coordinator.sql(database, page_code("suite=citus", "text=CREATE EXTENSION"))
            self.coordinator.sql(database, TABLES)
            for table in "payments", "ledger":
                self.coordinator.sql(
                    database,
                    "SELECT create_distributed_table(%s, 'account', shard_count => 12)",
                    table,
                )

    def new_server(self, *extensions):
        server = PlainServer(next(self.server_numbers), **SETTINGS)
        for database in DATABASES:
            server.sql("postgres", f"CREATE DATABASE {database}")
            for extension in extensions:
                server.sql(database, f"CREATE EXTENSION {extension}")
        return server

    def add_node(self):
        node = self.nodes[len(self.nodes) + 1] = self.new_server("citus")
        for database in DATABASES:
            self.coordinator.sql(database, "SELECT citus_add_node(%s, %s)", node.host, node.port)
        return node

    def set_up_nodes(self):
        settings = f"SELECT * FROM run_command_on_workers($${QUEUE_SETTINGS}$$)"
        for database in DATABASES:
            for statement in (page_code("text=set_shard(groupid)") + settings).split(";\n"):
                rows = self.coordinator.sql(database, statement)
                if not all(success for _, _, success, _ in rows):
                    raise RuntimeError(f"{statement} failed: {rows}")

    def node_of(self, account):
        """Returns the node that has this account's rows in the first database."""
        query = """SELECT groupid FROM pg_dist_placement
            WHERE shardid = get_shard_id_for_distribution_column('payments', %s::bigint)"""
        return self.nodes[self.coordinator.value(DATABASES[0], query, account)]

    def rebalance(self):
        for database in DATABASES:
            self.coordinator.sql(database, "SELECT citus_rebalance_start()")
            self.coordinator.sql(database, "SELECT citus_rebalance_wait()")

    def stop(self):
        for server in self.coordinator, *self.nodes.values():
            server.crash()

    def urls(self, database):
        return {group: node.url(database) for group, node in self.nodes.items()}

    def env(self, database):
        return {"COORDINATOR_URL": self.coordinator.url(database)}
