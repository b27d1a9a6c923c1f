"""Tests for payload search and bulk actions."""

import json
from urllib.parse import quote

import psycopg
from browser import until
from helpers import add_dead_jobs


def states(web):
    return dict(web.sql("SELECT name, state FROM jobq.jobs"))


def add_job(web, name, then=None, options="", queue="mail", customer=42):
    """Enqueues a job. If `then` is given, dequeues the job and applies that jobq call to it."""
    payload = json.dumps({"customerId": customer})
    [(job,)] = web.sql(f"SELECT jobq.enqueue(%s, %s, %s {options})", queue, payload, name)
    if then:
        web.sql(f"SELECT jobq.{then} FROM jobq.dequeue(%s, lease => '1 hour')", queue)
    return job


FAIL_PERMANENTLY = "fail(job_id, token, 'no', retry => false)"


def test_search_matches_payload_fields(web, open_page):
    web.queue("mail")
    payloads = {
        "number": {"customerId": 42, "paid": True},
        "string": {"customerId": "42"},
        "similar": {"customerId": 142, "orderId": 42},
        "nested": {"user": {"customerId": 42, "name": "Ada L"}},
        "django": {"args": [], "kwargs": {"customerId": 42}},
        "celery": {"body": [[], {"customerId": 42}, {}]},
        "huge": {"customerId": 2**63 + 1},
        "mail:send": {"url": "https://example.org/a", "key": "user:7", "at": "12:30"},
    }
    for name, payload in payloads.items():
        web.sql("SELECT jobq.enqueue('mail', %s, %s)", json.dumps(payload), name)
    page = open_page()
    for typed, expected in {
        "customerId:42": {"number", "string", "django", "celery"},
        "customerId: 42 paid:true": {"number"},
        'user.name:"Ada L"': {"nested"},
        f"customerId:{2**63 + 1}": {"huge"},
        f"customerId:{2**63}": set(),
        "__proto__:1": set(),
        '""': set(),
        '"user:7"': {"mail:send"},
        "https://example.org": {"mail:send"},
        "12:30": {"mail:send"},
        "mail:send": {"mail:send"},
    }.items():
        page.show(web.url, "search/" + quote(typed, safe=""))
        assert {name for name in payloads if page.find_all("row", name)} == expected, typed

    for large in {"has": json.dumps([{"id": 1}] * 16000)}, {"has_fields": {"." * 9000: "1"}}:
        values = {"queue": "mail", "state": "all", **large}
        status, reply = web.call("list_jobs", values, web.sign_in("ops"))
        assert (status, reply["message"]) == (400, "payload filter is too large")

    web.start("--no-payloads")
    session = web.sign_in("ops")
    for hidden in {"has_fields": {"paid": "true"}}, {"has_text": "42"}, {"has": "{}"}:
        values = {"queue": "mail", "state": "all", **hidden}
        assert web.call("list_jobs", values, session)[1]["rows"] == [], hidden


def test_bulk_retry_skips_jobs_that_are_not_retryable(web, open_page):
    web.queue("mail")
    web.queue("theirs", manage=None)
    web.sql("SELECT jobq.grant_queue('theirs', 'ops', '{read}')")
    dead = add_job(web, "dead", FAIL_PERMANENTLY)
    add_job(web, "backing off", "fail(job_id, token, 'no', '1 hour')")
    add_job(web, "completed", "complete(job_id, token)")
    add_job(web, "snoozed", "fail(job_id, token, 'no', '0')")
    web.sql("SELECT jobq.release(job_id, token, '1 hour') FROM jobq.dequeue('mail')")
    add_job(web, "suspended", "suspend(job_id, token, 'paid')")
    add_job(web, "scheduled", options=", delay => '1 hour'")
    add_job(web, "pending", options=f", after => '{{{dead}}}'")
    add_job(web, "unmanaged", FAIL_PERMANENTLY, queue="theirs")
    add_job(web, "other customer", FAIL_PERMANENTLY, customer=142)
    outdated, recovered = (
        add_job(web, "outdated meanwhile", FAIL_PERMANENTLY),
        add_job(web, "recovered meanwhile", FAIL_PERMANENTLY),
    )

    page = open_page(screen="search/customerId%3A42")
    page.click("Retry all")
    page.get("heading", "Retry 4 jobs?")
    page.wait_for_text("Affected: 3 dead, 1 delayed.")
    page.wait_for_text("1 job will be skipped, because you lack the manage privilege.")
    assert page.accessibility_violations() == []
    web.sql("SELECT jobq.cancel(%s), jobq.redrive('mail', %s::bigint[])", outdated, [recovered])
    web.sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail')")
    add_job(web, "later arrival", FAIL_PERMANENTLY)
    before = states(web)
    page.click("Retry 4 jobs")
    page.wait_for_text("Retried 2 jobs. Skipped 8 jobs.")
    assert states(web) == {**before, "dead": "ready", "backing off": "ready"}


def test_bulk_cancel_and_delete_recheck_the_state(web, open_page):
    web.queue("mail")
    add_job(web, "dead", FAIL_PERMANENTLY)
    retried = add_job(web, "retried meanwhile", FAIL_PERMANENTLY)
    add_job(web, "dies meanwhile")
    add_job(web, "waiting")
    page = open_page(screen="search/customerId%3A42")
    page.click("Cancel all")
    page.get("heading", "Cancel 2 jobs?")
    web.sql(f"SELECT jobq.{FAIL_PERMANENTLY} FROM jobq.dequeue('mail')")
    page.click("Cancel 2 jobs")
    page.wait_for_text("Cancelled 1 job. Skipped 3 jobs.")
    assert web.sql("SELECT name FROM jobq.jobs WHERE outdated") == []

    page.show(web.url, "queue/mail/dead")
    page.click("Delete all")
    page.get("heading", "Delete 3 jobs?")
    web.sql("SELECT jobq.redrive('mail', %s::bigint[])", [retried])
    page.click("Delete 3 jobs")
    page.wait_for_text("Deleted 2 jobs. Skipped 1 job.")
    assert states(web) == {"retried meanwhile": "ready", "waiting": "cancelled"}


def test_bulk_action_can_be_stopped(web, open_page):
    web.queue("mail")
    add_dead_jobs(web, 1700, "timeout")
    page = open_page(screen="queue/mail/dead")
    # Hold each batch until the test releases it.
    page.driver.execute_script("""
        const realFetch = fetch;
        window.held = [];
        window.fetch = async (url, options) => {
            if (String(url).endsWith('retry_jobs')) await new Promise(go => held.push(go));
            return realFetch(url, options);
        };""")

    def release_batch():
        until(lambda: page.driver.execute_script("return held.length"), "no batch was sent")
        page.driver.execute_script("held.pop()()")

    page.click("Retry all")
    page.click("Retry 1,700 jobs")
    release_batch()
    page.wait_for_text("500 of 1,700 jobs processed.")
    page.click("Stop")
    release_batch()
    page.wait_for_text("Retried 1,000 jobs. Stopped with 700 jobs left.")
    in_order = [state for (state,) in web.sql("SELECT state FROM jobq.jobs ORDER BY job_id")]
    assert in_order == ["ready"] * 1000 + ["dead"] * 700


def test_bulk_retry_skips_jobs_that_later_failed_differently(web, open_page):
    web.queue("mail")
    add_job(web, "discarded", "fail(job_id, token, 'HTTP 503', '0')")
    web.sql(f"SELECT jobq.{FAIL_PERMANENTLY} FROM jobq.dequeue('mail')")
    add_dead_jobs(web, 1, "HTTP 503", "outage")
    page = open_page(screen="failures/error_text%3D503")
    page.click("Retry all")
    page.wait_for_text(
        "1 job will be skipped, because the most recent failure had a different error."
    )
    page.click("Retry 1 job")
    page.wait_for_text("Retried 1 job. Skipped 1 job.")
    assert states(web) == {"discarded": "dead", "outage": "ready"}


def test_bulk_cancel_skips_a_locked_job(web, open_page):
    web.queue("mail")
    add_job(web, "free")
    locked = add_job(web, "locked")
    page = open_page(screen="queue/mail/ready")
    with psycopg.connect(dbname=web.database) as other:
        other.execute("SELECT jobq.alter_job(%s, priority => 1)", [locked])
        page.click("Cancel all")
        page.click("Cancel 2 jobs")
        page.wait_for_text("Cancelled 1 job. Skipped 1 job.")
    assert states(web) == {"free": "cancelled", "locked": "ready"}


def test_bulk_cancel_cancels_dependents_first(web, open_page):
    web.queue("mail")
    [(batch,)] = web.sql("SELECT jobq.open_batch('mail', name => 'a', after_dead => 'run')")
    member = add_job(web, "a", options=f", batch => {batch}")
    page = open_page(screen="search/a")
    page.click("Cancel all")
    page.click("Cancel 2 jobs")
    page.wait_for_text("Cancelled 2 jobs.")
    assert f'["{batch}", "{member}"]' in web.log()
