"""Tests what the dashboard says about sessions and workers, and that the queue table fits."""

from browser import until
from helpers import add_dead_jobs
from pictures import maybe_take_pictures

LONG_NAMES = [f"notifications.transactional.{region}" for region in ("eu-west-1", "us-east-1")]


def test_next_role_on_a_tab_sees_only_its_own_data(web, open_page):
    web.queue("secret", ", events => '{dead}'")
    web.queue("mail", ", events => '{dead}'", manage="reader")
    add_dead_jobs(web, 1, "confidential", queue="secret")
    add_dead_jobs(web, 1, "bounced")
    page = open_page(screen="events")
    page.wait_for_text("confidential")
    page.show(web.url, "schedules")
    web.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'ops'")
    page.fill("Role", "reader")
    page.fill("Password", "secret")
    page.click("Sign in")
    page.get("button", "reader")
    page.show(web.url, "events")
    page.wait_for_text("bounced")
    assert "confidential" not in page.text()

    page.show(web.url, "queue/secret")
    page.wait_for_text("grant_queue('secret', 'reader'")

    web.stop()
    page.click("reader")
    page.click("Sign out")
    page.get("alert", "Could not sign out")


def test_drained_and_lagging_queues_are_recognizable_at_any_width(web, open_page):
    web.set_for_database("jobq.test", "on")
    behind, drained = LONG_NAMES
    for queue in *LONG_NAMES, "orders":
        web.queue(queue, ", concurrency => 1000" if queue == behind else "")
    for queue in drained, "orders":
        web.sql("SELECT jobq.enqueue(%s, group_key => 'g') FROM generate_series(1, 2)", queue)
    web.sql("SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('orders')")
    add_dead_jobs(web, 1, "timeout", queue=behind)
    web.sql("SELECT jobq.enqueue(%s) FROM generate_series(1, 1200)", behind)
    web.sql("SELECT jobq.test_clock('8 min')")
    web.sql("SELECT jobq.dequeue(%s, lease => '1 hour')", behind)
    web.sql("SELECT jobq.report_worker('old', ARRAY[%s], '{2}')", drained)
    web.sql("SELECT jobq.drain_worker('old')")

    page = open_page()
    page.wait_for_text("has been drained")
    page.get("cell", "Behind")
    maybe_take_pictures(page, "diagnoses")
    for width in 1280, 390:
        page.set_viewport(width, "light")
        until(
            lambda: page.in_view(page.driver.find_element("css selector", "[data-key=Queues]")),
            f"the queue table is cut off at {width} pixels",
        )
    for name in LONG_NAMES:
        label = page.get("link", name, page.get("cell", name))
        assert label.get_property("scrollHeight") <= label.get_property("clientHeight")

    page.show(web.url, f"queue/{drained}")
    page.wait_for_text("1 draining")
    maybe_take_pictures(page, "drained-queue")
    page.show(web.url, "workers")
    page.wait_for_text(f"No worker for {drained}")
    maybe_take_pictures(page, "drained-workers")
    assert all(page.in_view(t) for t in page.driver.find_elements("css selector", ".tile"))


def test_removed_handler_is_listed_before_its_backlog(web, open_page):
    web.set_for_database("jobq.test", "on")
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail', name => 'digest') FROM generate_series(1, 9)")
    web.sql("SELECT jobq.test_clock('3 min')")
    web.sql("SELECT jobq.report_worker(w, '{mail}') FROM unnest('{old,new}'::text[]) w")
    claim = "FROM jobq.dequeue('mail', worker => %s)"
    web.sql(f"SELECT jobq.release(job_id, token, no_handler => true) {claim}", "new")
    web.sql(f"SELECT jobq.complete(job_id, token) {claim}", "old")
    web.sql("SELECT jobq.report_worker('old', '{mail}', stopped => true)")

    page = open_page()
    page.wait_for_text("mail is falling behind")
    cause, symptom = (row.text for row in page.driver.find_elements("css selector", ".problem"))
    assert "No worker on mail has a handler for digest" in cause
    assert "oldest job" in cause
    assert "falling behind" in symptom
    maybe_take_pictures(page, "removed-handler")


def test_queue_does_not_promise_workers_that_it_lacks(web, open_page):
    web.set_for_database("jobq.test", "on")
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail')")
    page = open_page(screen="queue/mail")
    page.wait_for_text("No worker is active or registered")

    web.sql("SELECT jobq.report_worker(w, '{mail}') FROM unnest('{a,b,killed}'::text[]) w")
    web.sql("SELECT jobq.drain_worker('a'), jobq.drain_worker('b')")
    web.sql("SELECT jobq.dequeue('mail', lease => '1 hour', worker => 'killed')")
    web.sql("SELECT jobq.enqueue('mail')")
    page.wait_for_text("Draining or silent: 2 of 3 workers")
    assert "will start" not in page.text()
    maybe_take_pictures(page, "drained-and-killed")
