"""Tests for the steps that the libraries save for child calls and handled failures."""

import json

import pytest
from helpers import add_dead_jobs
from pictures import maybe_take_pictures

WARNING = "A retry will replay a saved failure."


def claim(web):
    return web.sql("SELECT job_id, token FROM jobq.dequeue('orders')")[0]


def save_step(web, lease, name, result=None):
    web.sql("SELECT jobq.step(%s, %s, %s, %s::jsonb)", *lease, name, json.dumps(result))


def spawn(web, lease, name):
    call = """SELECT jobq.spawn(%s, %s, %s, '[{"queue": "parcels"}]')"""
    return web.sql(call, *lease, f"jobq.children:{name}")[0][0][0]


def start_saga(web, group=None):
    """Returns the lease of a job that has handled a failed step and a failed child call."""
    web.queue("orders", ", lease => '1 hour', on_dead => 'block'")
    web.queue("parcels")
    web.sql("SELECT jobq.enqueue('orders', group_key => %s)", group)
    lease = claim(web)
    save_step(web, lease, "reserve", {"items": 2})
    save_step(web, lease, "jobq.failed:pay/card", "<img src=x> declined, password=hunter2")
    child = spawn(web, lease, "ship")
    web.sql(
        "SELECT jobq.fail(job_id, token, 'no van', retry => false) FROM jobq.dequeue('parcels')"
    )
    failures = [
        {"id": str(child), "state": "dead", "error": "no van"},
        {"id": "99", "state": "cancelled", "error": None},
    ]
    save_step(web, lease, "jobq.failed:jobq.children:ship", failures)
    spawn(web, lease, "refund")
    return lease


def step_rows(page):
    """Returns each step's name and state, as a screen reader announces them."""
    labels = page.driver.execute_script(
        "return [...document.querySelectorAll('.label.level-1')].map(e => e.textContent)"
    )
    return [label for label in labels if not label.startswith("Child jobs")]


def test_saved_failures_and_child_calls_have_the_users_names(web, open_page):
    job, token = start_saga(web)
    steps = ["reserve, completed", "pay/card, failed", "ship, failed", "refund, started"]
    page = open_page(screen=f"job/{job}")
    assert step_rows(page) == steps
    assert "jobq." not in page.text() and "hunter2" not in page.text() and page.count("img") == 0
    page.wait_for_text("(dead): no van\njob 99 (cancelled)")
    page.click("Show")
    page.wait_for_text("pay/card failed\n<img src=x> declined, password=hunter2")

    web.sql("SELECT jobq.fail(%s, %s, 'undone', retry => false)", job, token)
    page.get("button", "Delete")
    assert step_rows(page) == steps and "(dead): no van" in page.text()

    # The history keeps the names, but not the messages.
    web.sql("SELECT jobq.redrive('orders')")
    web.sql("SELECT jobq.complete(%s, %s)", *claim(web))
    page.wait_for_text("Completed")
    assert step_rows(page) == [*steps[:3], "refund, completed"] and "declined" not in page.text()
    maybe_take_pictures(page, "saved-failure-completed")


def test_signal_names_are_not_mistaken_for_saved_failures(web):
    job, _ = start_saga(web)
    web.sql("SELECT jobq.signal(%s, 'jobq.failed:reserve')", job)
    rows = web.call("timeline", {"job_id": job}, web.sign_in("ops"))[1]["rows"]
    states = {row["name"]: row["state"] for row in rows}
    assert (states["reserve"], states["jobq.failed:reserve"]) == ("completed", "kept")


@pytest.mark.parametrize(("group", "retry"), [(None, "Retry"), ("ann", "Retry 1 job")])
def test_retry_replays_a_saved_failure_and_run_again_starts_over(web, open_page, group, retry):
    lease = start_saga(web, group)
    fail = "SELECT jobq.fail(%s, %s, 'undone', retry => false)"
    web.sql(fail, *lease)
    page = open_page(screen=f"job/{lease[0]}")
    page.wait_for_text(WARNING)
    assert page.accessibility_violations() == []
    maybe_take_pictures(page, f"saved-failure-dead-{group}")
    (page.confirm if group else page.click)(retry)
    page.wait_until_gone("button", "Run again")
    assert web.sql("SELECT count(*) FROM jobq.steps") == [(5,)]

    web.sql(fail, *claim(web))
    page.click("Run again")
    page.click("Run again", page.get("dialog", "repeat every step"))
    page.wait_until_gone("button", "Delete")
    assert web.sql("SELECT count(*) FROM jobq.steps") == [(0,)]
    again = claim(web)
    assert again[0] == lease[0] and spawn(web, again, "ship")


def test_only_dead_jobs_with_a_saved_failure_get_the_warning(web, open_page):
    job, token = start_saga(web)
    page = open_page(screen=f"job/{job}")
    assert WARNING not in page.text()
    add_dead_jobs(web, 1, "no stock", queue="orders")
    [(plain,)] = web.sql("SELECT job_id FROM jobq.dead_letters WHERE queue = 'orders'")
    page.show(web.url, f"job/{plain}")
    assert WARNING not in page.text() and not page.find_all("button", "Run again")

    # The warning depends on neither the failure's message nor its place among the last 200 events.
    web.sql("SELECT jobq.step(%s, %s, 'undo ' || n) FROM generate_series(1, 200) n", job, token)
    web.sql("SELECT jobq.fail(%s, %s, 'undone', retry => false)", job, token)
    web.start("--no-payloads", "--read-only")
    page = open_page(screen=f"job/{job}")
    assert WARNING in page.text() and "Run again" not in page.text()


def test_child_and_bulk_retries_mention_saved_failures(web, open_page):
    lease = start_saga(web)
    refund = "SELECT array_agg(job_id) FROM jobq.jobs WHERE queue = 'parcels' AND state = 'ready'"
    web.sql(f"SELECT jobq.await(%s, %s, ({refund}))", *lease)
    page = open_page(screen=f"job/{lease[0]}")
    page.wait_for_text("waiting for 1 other job")
    assert not page.find_all("button", "Retry")  # it would not change the saved failure
    maybe_take_pictures(page, "saved-failure-suspended")
    page.show(web.url, "dead")
    page.wait_for_text("will get the same failure again")
    page.show(web.url, "queue/parcels/dead")
    page.click("Retry all")
    page.get("dialog", "will get the same failure again")


def test_job_page_shows_the_current_round_and_its_interrupted_step(web, open_page):
    lease = start_saga(web)
    web.sql("SELECT jobq.continue_as_new(%s, %s)", *lease)
    save_step(web, claim(web), "jobq.failed:post", {"message": "cut short", "interrupted": True})
    page = open_page(screen=f"job/{lease[0]}")
    page.wait_for_text("post failed\ncut short")
    assert "Round\n2\n" in page.text() and step_rows(page) == ["post, failed"]
    maybe_take_pictures(page, "second-round")


def test_tagged_values_and_checkpoints_are_shown_plainly(web, open_page):
    web.queue("orders")
    web.sql("""SELECT jobq.enqueue('orders', name => 'bill', headers => '{"jobq_tags": "bill"}')""")
    lease = claim(web)
    values = {
        "due": {"jobq_date": "2030-01-31T00:00:00.000Z"},
        "link": {"jobq_type": "URL", "value": "https://example.org/"},
    }
    save_step(web, lease, "create", values)
    save_step(web, lease, "jobq.checkpoint:copy", 7)
    page = open_page(screen=f"job/{lease[0]}")
    assert step_rows(page) == ["create, completed", "checkpoint of copy, completed"]
    page.wait_for_text('{"due": "2030-01-31T00:00:00.000Z", "link": "https://example.org/"}')
    maybe_take_pictures(page, "tagged-step")

    web.sql("SELECT jobq.complete(%s, %s, %s::jsonb)", *lease, json.dumps(values))
    page.wait_for_text('"link": "https://example.org/"\n')
    assert "jobq_date" not in page.text() and "jobq_type" not in page.text()
