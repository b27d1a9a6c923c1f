"""Plays each scenario: a problem must be in every poll while its cause lasts, and in none after."""

import re
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest
from scenarios import SCENARIOS, TESTED_ELSEWHERE, Scenario
from stage import SCALE, TIMEOUT, Stage, wait_for
from steps import ROOT, own_fix, perform

CONCURRENT_SCENARIOS = 12
HOLD_SECONDS = 3  # at least
POLLS_AFTER_FIX = 30
MIN_JOBS_STARTED = 4

CREATE_QUEUE = """SELECT jobq.create_queue(
    'q', max_attempts => 1000, backoff => 'fixed', backoff_base => '0.5 s')"""
AFFECTED_JOBS = """SELECT job_id, state, attempt FROM jobq.jobs
    WHERE name IN ('thumb', 'flaky', 'bill') AND state IN ('delayed', 'ready', 'active')"""


class Observer:
    """Polls problems(), and compares its rows with what a scenario expects."""

    def __init__(self, stage: Stage, scenario: Scenario) -> None:
        self.stage = stage
        self.scenario = scenario
        self.key = scenario.key
        self.rows: list[Any] = []

    def poll(self, *kinds: str) -> list[Any]:
        self.rows = self.stage.sql(
            f"SELECT *, {self.scenario.where} AS as_expected FROM jobq.problems('1 s')"
        )
        return [row for row in self.rows if row.kind in kinds]

    def describe(self, failure: str) -> str:
        rows = (
            f"{r.kind} ({r.severity}, key {r.key}, {r.jobs} jobs): {r.message}" for r in self.rows
        )
        return "\n".join([f"{failure}. The last poll returned:", *rows])

    def is_reported(self) -> bool:
        expected = self.scenario
        rows = self.poll(expected.kind, *expected.without)
        found = [(row.kind, row.severity, row.key, row.as_expected) for row in rows]
        return found == [(expected.kind, expected.severity, self.key, True)]

    def wait_until_reported(self) -> None:
        def probe() -> bool:
            if (key := self.scenario.key) and key.startswith("("):
                [(self.key,)] = self.stage.sql(f"SELECT {key}::text AS key")
            return self.is_reported()

        wait_for(probe, lambda: self.describe(f"Never reported with key {self.key}"))

    def hold(self, label: str, states: set[str], jobs: int) -> None:
        """Poll until the affected jobs were seen in `states`, and `jobs` more jobs have started."""
        deadline, polls = time.monotonic() + TIMEOUT, 0
        jobs += self.stage.jobs_started
        while polls < self.scenario.polls or states or self.stage.jobs_started < jobs:
            assert time.monotonic() < deadline, f"No job has started, or been seen in {states}"
            affected = self.stage.sql(AFFECTED_JOBS) if self.scenario.states else []
            polls += 1
            if not self.is_reported():
                pytest.fail(self.describe(f"Wrong in poll {polls} {label}: {affected}"))
            self.check_fix(affected)
            states -= {job.state for job in affected}
            time.sleep(HOLD_SECONDS / self.scenario.polls)

    def check_fix(self, affected: list[Any]) -> None:
        """Check whether the last poll offered a fix, unless the job moved on during that poll."""
        state = self.scenario.fix_only_while
        if state and affected == self.stage.sql(AFFECTED_JOBS):
            [fix] = [row.fix for row in self.rows if row.kind == self.scenario.kind]
            assert bool(fix) == (affected[0].state == state), f"The fix is {fix} for {affected}"

    def wait_until_cleared(self) -> None:
        kinds = self.scenario.kind, *self.scenario.also_clears
        limit = self.scenario.clears_within * SCALE
        wait_for(lambda: not self.poll(*kinds), lambda: self.describe("Not cleared"), limit)
        for _ in range(POLLS_AFTER_FIX):
            time.sleep(0.05)
            assert not self.poll(*kinds), self.describe("Reported again after the fix")


def play(scenario: Scenario) -> None:
    with Stage() as stage:
        stage.start_server()
        perform(stage, [CREATE_QUEUE, *scenario.before, *scenario.load, *scenario.cause])
        observer = Observer(stage, scenario)
        observer.wait_until_reported()
        observer.hold("of the hold", set(scenario.states), MIN_JOBS_STARTED * scenario.busy)
        if scenario.meanwhile:
            perform(stage, scenario.meanwhile)
            observer.hold("of the second hold", set(), 0)
        perform(stage, scenario.fix or [own_fix(scenario.kind)])
        observer.wait_until_cleared()


@pytest.fixture(scope="module")
def plays(request: pytest.FixtureRequest) -> Iterator[dict[str, Future[None]]]:
    """Start all the selected scenarios, since they spend most of their time waiting."""
    items = (item for item in request.session.items if item.originalname == "test_scenario")
    scenarios = [item.callspec.params["scenario"] for item in items]
    pool = ThreadPoolExecutor(CONCURRENT_SCENARIOS)
    yield {scenario.name: pool.submit(play, scenario) for scenario in scenarios}
    pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name)
def test_scenario(scenario: Scenario, plays: dict[str, Future[None]]) -> None:
    plays[scenario.name].result()


def test_every_kind_and_severity_has_a_scenario() -> None:
    source = (ROOT / "src/monitoring/problem_kinds.c").read_text()
    kinds = re.findall(r'\{"(\w+)",\s+SEVERITY_(\w+)', source)
    expected = {(kind, level.lower()) for kind, level in kinds if kind not in TESTED_ELSEWHERE}
    assert {(scenario.kind, scenario.severity) for scenario in SCENARIOS} == expected
    assert len({scenario.name for scenario in SCENARIOS}) == len(SCENARIOS)
    for kind, path in TESTED_ELSEWHERE.items():
        assert kind in (ROOT / path).read_text()
