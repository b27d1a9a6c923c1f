"""The previous release's workers either get the right results or are refused. They never misread."""

import pytest
from application import (
    LANGUAGES,
    check_workflows,
    running,
    start_workflows,
    wake_workflows,
    workflows_have_ended,
)
from cluster import CURRENT, RELEASES, Cluster, wait_for


@pytest.fixture(scope="module")
def cluster():
    with Cluster(CURRENT) as cluster:
        cluster.start()
        cluster.create_database(cluster.database)
        yield cluster


@pytest.mark.parametrize("language", LANGUAGES)
def test_old_worker_resumes_what_a_new_one_has_stored(cluster, language, tmp_path):
    def is_refused():
        return "this worker's jobq library is older than" in path.read_text()

    started = start_workflows(cluster, language)
    wake_workflows(cluster, language)
    path = tmp_path / "old.log"
    with (
        path.open("w") as log,
        running(cluster, language, "open", build=RELEASES[-1], log=log) as by_old,
    ):
        wait_for(lambda: is_refused() or workflows_have_ended(cluster, language), True)
        with running(cluster, language, "open") as by_new:
            wait_for(lambda: workflows_have_ended(cluster, language), True)

    assert is_refused() == (RELEASES[-1].version == "1.0.0-rc3")
    assert not (is_refused() and by_old)
    check_workflows(cluster, language, started + by_old + by_new, CURRENT)
