"""The Failures screen's filters and limits."""

import re

from helpers import add_dead_jobs
from pictures import maybe_take_pictures

ALL_FAILURES = {"cursors": {"mail": None}, "since": 0, "until": 2**32, "step": 3600}


def test_failure_filters_narrow_the_results_and_survive_a_reload(web, open_page):
    web.queue("mail", ", keep_dead => '30 days'")
    web.queue("private", manage=None)
    add_dead_jobs(web, 4, "SMTP timeout\n    at deliver (smtp.js)", "send")
    add_dead_jobs(web, 2, "<img src=x onerror=alert(1)> password=hunter2", "send")
    add_dead_jobs(web, 1, None)
    add_dead_jobs(web, 8, "confidential", queue="private")
    page = open_page(screen="failures")
    page.wait_for_text("7 failed attempts across 7 jobs")
    page.wait_for_text("<img src=x onerror=alert(1)> password=•••")
    assert "hunter2" not in page.driver.page_source and "confidential" not in page.text()

    page.click("(no name)")
    page.wait_for_text("1 failed attempt across 1 job")
    page.get("row", "(no error message)")
    page.fill("Error contains", "SMTP.JS")
    page.click("Find")
    page.wait_for_text("4 failed attempts")
    page.driver.refresh()
    page.wait_for_text("4 failed attempts")
    assert "since" not in page.driver.current_url

    page.click("7 days")
    page.wait_for_text("Failures of jobs that recovered may no longer be retained.")
    assert "Failures of dead jobs" not in page.text()
    for label, value in ("From", "2020-02-03T03:00"), ("To", "2020-02-03T04:00"):
        page.driver.execute_script(f"arguments[0].value = '{value}'", page.get("textbox", label))
    page.click("Find")
    page.wait_for_text("0 failed attempts across 0 jobs, from 2020-02-03 03:00:00 to 04:00:00")
    page.wait_for_text("Failures of dead jobs may no longer be retained.")
    page.show(web.url, "failures/since%3Dyesterday")
    page.wait_for_text("Invalid time range.")


def test_failures_are_labeled_partial_until_all_are_counted(web, open_page):
    web.queue("mail")
    web.queue("quiet")
    # Errors this long limit each request to 4,000 failures.
    add_dead_jobs(web, 4100, "timeout\n" + "." * 8000, "myapp.billing.tasks." * 5)
    add_dead_jobs(web, 3, "rare", queue="quiet")
    page = open_page()
    # Make every request appear to take a minute, so that each scan round sends only one.
    page.driver.execute_script("""
        const [realFetch, now] = [fetch, Date.now];
        let ahead = 0;
        Date.now = () => now() + ahead;
        window.fetch = (...request) => (ahead += 60000, realFetch(...request));""")
    page.show(web.url, "failures")
    page.wait_for_text("4,003+ failed attempts")
    page.wait_for_text("These results are partial.")
    assert page.in_view(page.get("button", "Retry", page.get("row", "rare")))
    page.click("Retry all")
    page.get("button", "Retry 4,103 jobs")
    page.click("Close")
    page.click("Continue counting")
    page.wait_for_text("4,103 failed attempts across 4,103 jobs")
    assert "4,100" in page.get("row", "timeout").text and "are partial" not in page.text()


def test_hidden_failures_cannot_be_read_or_searched(web):
    web.queue("mail")
    add_dead_jobs(web, 2, "no mailbox for zelda")
    web.start("--no-payloads")
    session = web.sign_in("ops")

    def failures(**filters):
        return web.call("failures", {**ALL_FAILURES, **filters}, session)[1]["rows"][0]

    everything = failures(bulk=True)
    assert everything["attempts"] == 2 and "zelda" not in str(everything)
    assert failures(error_hash=everything["groups"][0]["error_hash"])["attempts"] == 2
    assert failures(error_text="zelda") == failures(error_text="link")
    assert web.call("failures", ALL_FAILURES, web.sign_in("app"))[0] == 403


def test_a_host_is_blamed_only_if_it_fails_more_often_than_others(web, open_page):
    """Also checks that the buttons stay in view when the workers table is crowded."""
    queues = ["imports", "thumbs", "webhooks"]
    for queue in queues:
        web.queue(queue, ", lease => '1 hour', backoff_base => '1 day'")

    def run(worker, queue, failed, completed):
        web.sql("SELECT jobq.enqueue(%s) FROM generate_series(1, %s)", queue, failed + completed)
        jobs = "FROM jobq.dequeue(%s, %s, worker => %s)"
        web.sql(f"SELECT jobq.fail(job_id, token, 'no') {jobs}", queue, failed, worker)
        web.sql(f"SELECT jobq.complete(job_id, token) {jobs}", queue, completed, worker)

    run("app-1-13179-7d12", "imports", 90, 90)  # busier than the others, but no worse
    run("app-10-13180-1865", "imports", 10, 10)
    run("alone", "thumbs", 30, 1)  # nothing to compare it with
    run("app-1-13179-7d12", "webhooks", 1, 50)
    run("app-10-13180-1865", "webhooks", 20, 1)
    web.sql("SELECT jobq.enqueue('imports') FROM generate_series(1, 5)")
    web.sql("SELECT FROM jobq.dequeue('imports', 5, worker => 'app-1-13179-7d12')")
    web.sql(
        """SELECT jobq.report_worker(w, %s, '{8,8,8}', 'Node.js 1.0.0', '3.1.0', '10 min')
           FROM unnest('{app-1-13179-7d12,app-10-13180-1865}'::text[]) w""",
        queues,
    )
    web.sql("GRANT EXECUTE ON FUNCTION jobq.drain_worker, jobq.undrain_worker TO ops")
    page = open_page(screen="workers")
    assert re.findall(r"more often on (\S+)\.", page.text()) == ["app-10"]
    maybe_take_pictures(page, "crowded")
    assert page.in_view(page.get("button", "Drain", page.get("row", "Busy")))

    page.click("Failures")
    for worker, attempts in ("app-1", 91), ("app-10-13180-1865", 30), ("app", 0), ("alone", 30):
        page.fill("Worker or host", worker)
        page.click("Find")
        page.wait_for_text(f"Failures\n{attempts} failed attempts")
