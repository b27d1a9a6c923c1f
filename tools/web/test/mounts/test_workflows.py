"""Checks the pages of workflows that each library's worker has really run."""

import json
import os
from contextlib import closing

import pytest
from adapter import Adapter
from application import TMP, WRITER
from browser import until
from pictures import maybe_take_pictures

ADAPTERS = {"node": "node/jobq-client/adapter", "python": "python/adapter", "go": "go/adapter"}
UNTIL_FIXED = "SELECT 1 / count(*) FROM fixed"
STEP = ["in_step", ["charge", "sql", UNTIL_FIXED]]
CHILDREN = ["run_many", ["charge", "parts", [[{"return": 1}], [{"sql": UNTIL_FIXED}]], {}]]
REPLAYED = "A retry will replay a saved failure."
CHILD_FIRST = "Retry the dead children first"


def workflow(call, caught):
    if not caught:
        return [{"step": ["reserve", 1]}, {call[0]: call[1]}, {"step": ["ship", 1]}]
    return [{"step": ["reserve", 1]}, {"rescue": call}, {"step": ["ship", 1]}, {"sql": UNTIL_FIXED}]


@pytest.fixture(params=ADAPTERS)
def worker(request, app):
    app.sql("""
        CREATE TABLE fixed ();
        GRANT SELECT ON fixed TO app;
        SELECT jobq.create_queue(q, max_attempts => 2, backoff_base => '0'),
            jobq.grant_queue(q, 'app', '{manage,enqueue,consume}')
        FROM unnest('{orders,parts}'::text[]) q""")
    url = f"postgresql://app@/{app.name}?host={os.environ['PGHOST']}&port={os.environ['PGPORT']}"
    isolation = {"PGOPTIONS": r"-c default_transaction_isolation=read\ committed"}
    with closing(Adapter([TMP / ADAPTERS[request.param]], "A", url, isolation)) as adapter:
        adapter.tell("start", {"queues": {"orders": 4, "parts": 4}, "options": {}})
        yield adapter
        print(adapter.stderr()[-2000:])
    app.sql("""
        DROP TABLE fixed;
        SELECT jobq.end_leases('A');
        SELECT jobq.drop_queue('orders', force => true), jobq.drop_queue('parts', force => true)""")


@pytest.mark.mounts("express5")
def test_workflow_page_describes_the_current_run(app, page, worker):
    def show(job, state):
        query = "SELECT state FROM jobq.job(%s)"
        until(lambda: app.sql(query, job) == state, f"job {job} is not {state}")
        page.open("about:blank")
        page.show(f"{app.origin}/admin/jobs/", f"job/{job}")
        page.wait_for_text("reserve")
        labels = "return [...document.querySelectorAll('.label.level-1')].map(e => e.textContent)"
        # Each step's most recent state
        return dict(label.split(", ") for label in page.driver.execute_script(labels))

    page.set_cookie(app.origin, WRITER["Cookie"])
    enqueue = "SELECT jobq.enqueue('orders', %s, 'do')"
    cases = [
        (app.sql(enqueue, json.dumps(workflow(call, caught))), call is CHILDREN, caught)
        for call in (STEP, CHILDREN)
        for caught in (False, True)
    ]
    for job, has_children, caught in cases:
        steps = show(job, "dead")
        assert (steps["reserve"], steps["charge"]) == ("completed", "failed")
        assert ("ship" in steps) == caught == (REPLAYED in page.text())
        assert (CHILD_FIRST in page.text()) == (has_children and not caught)
        assert ("1 of 2 completed" in page.text()) == has_children
        maybe_take_pictures(page, f"workflow-dead-{has_children}-{caught}")

    app.sql("INSERT INTO fixed DEFAULT VALUES; SELECT jobq.pause_queue('parts')")
    for job, has_children, _ in cases:
        show(job, "dead")
        page.confirm("Run again")
        if has_children:
            assert show(job, "suspended")["charge"] == "started"
            assert "0 of 2 completed" in page.text() and not page.find_all("button", "Retry")
            maybe_take_pictures(page, "workflow-run-again")

    # Retrying the first run's children would do their work twice.
    assert app.sql("SELECT jobq.redrive('parts')") == 0
    app.sql("SELECT jobq.resume_queue('parts')")
    for job, has_children, _ in cases:
        steps = show(job, "completed")
        assert {steps[name] for name in ("reserve", "charge", "ship")} == {"completed"}
        assert ("2 of 2 completed" in page.text()) == has_children
