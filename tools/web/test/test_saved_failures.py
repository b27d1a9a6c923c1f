"""Tests for the steps that the libraries save for child calls and handled failures."""

import json

from pictures import maybe_take_pictures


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
    steps = ["reserve, completed", "pay/card, failed", "ship, failed", "refund, completed"]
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
    assert step_rows(page) == steps and "declined" not in page.text()
    maybe_take_pictures(page, "saved-failure-completed")


def test_signal_names_are_not_mistaken_for_saved_failures(web):
    job, _ = start_saga(web)
    web.sql("SELECT jobq.signal(%s, 'jobq.failed:reserve')", job)
    rows = web.call("timeline", {"job_id": job}, web.sign_in("ops"))[1]["rows"]
    states = {row["name"]: row["state"] for row in rows}
    assert (states["reserve"], states["jobq.failed:reserve"]) == ("completed", "kept")
