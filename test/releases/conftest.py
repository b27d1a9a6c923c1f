"""Fills one cluster per release. Tests work on copies of it, so they can run in any order."""

from dataclasses import dataclass
from pathlib import Path

import pytest

pytest.register_assert_rewrite("cluster")

from application import fill  # noqa: E402
from cluster import RELEASES, Build, Cluster  # noqa: E402


@dataclass
class Old:
    """What a release has left behind: a stopped cluster, a dump, and its programs' side effects."""

    build: Build
    cluster: Cluster
    dump: Path
    effects: dict


@pytest.fixture(scope="session", params=RELEASES, ids=lambda build: build.path.name)
def old(request):
    with Cluster(request.param) as cluster:
        cluster.start()
        effects = fill(cluster)
        assert cluster.sql("SELECT * FROM jobq.verify()") == []
        dump = cluster.path / "shop.dump"
        # Leave out my_jobs. For a view on jobq.jobs, an archive lists every dependency path through
        # the extension's own views, which makes it huge and slow to write.
        cluster.client("pg_dump", "--format=custom", "--exclude-table=my_jobs", "--file", dump)
    return Old(request.param, cluster, dump, effects)
