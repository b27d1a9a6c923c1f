"""Tests both of the sharding page's Citus setups, each on a cluster of its own."""

import citus_coordinator
import citus_nodes
from load import run_suite

run_suite(citus_coordinator.test, citus_nodes.test)
