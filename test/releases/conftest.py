"""Fills one cluster per release. Tests work on copies of it, so they can run in any order."""

from dataclasses import dataclass

import pytest

pytest.register_assert_rewrite("cluster")

from application import fill  # noqa: E402
from cluster import RELEASES, Build, Cluster  # noqa: E402


@dataclass
class Old:
    """What a release has left behind: a stopped cluster, a dump, and its programs' side effects."""

    build: Build
    cluster: Cluster
    dump: str
    effects: dict


@pytest.fixture(scope="session", params=RELEASES, ids=lambda build: build.path.name)
def old(request):
    with Cluster(request.param) as cluster:
        cluster.start()
        effects = fill(cluster)
        assert cluster.sql("SELECT * FROM jobq.verify()") == []
        # Before 1.0.0-rc3, my_jobs made every other format huge. The manual says to use this one.
        dump = cluster.client("pg_dump", "--no-subscriptions")
    return Old(request.param, cluster, dump, effects)
