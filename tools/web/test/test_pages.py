"""End-to-end tests that drive the dashboard in a browser."""

import contextlib
import http.client
import json
import os
import pty
import re
import socket
import subprocess
import tempfile
import threading
import urllib.parse
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg
import pytest
from browser import until
from helpers import restart_server
from pictures import take_pictures
from selenium.webdriver.common.keys import Keys

keep_writing = threading.Event()


def create_sample_queues(web):
    """Creates sample data with jobs in several states, blocked groups and a paused queue."""
    web.queue("orders", ", max_attempts => 1, events => '{all}'")
    web.queue("mail")
    web.queue("a_rather_long_name_of_a_queue_for_monthly_reports")
    web.sql("""SELECT jobq.enqueue('orders', name => 'charge', group_key => 'order-' || i,
                   payload => jsonb_build_object('order', i, 'card_token', 'visa-' || i))
               FROM generate_series(1, 60) i""")
    web.sql("SELECT jobq.enqueue('orders', group_key => 'order-7') FROM generate_series(1, 41)")
    web.sql("""SELECT jobq.fail(job_id, token, 'no stock for article ' || job_id)
               FROM jobq.dequeue('orders', 12, worker => 'w1')""")
    web.sql("SELECT jobq.enqueue('orders', delay => '1 hour', unique_key => 'order 17')")
    web.sql("SELECT count(*) FROM jobq.dequeue('orders', 14, worker => 'w3', lease => '2 hours')")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 4210)")
    web.sql("SELECT jobq.pause_queue('mail')")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail', timezone => 'Europe/Berlin')")


def test_queue_can_be_paused_and_resumed(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 3)")
    page = open_page()
    assert "3" in page.get("row", "mail").text
    page.click("Pause", page.get("row", "mail"))
    page.get("button", "Resume mail")
    page.wait_for_text("mail is paused. Its active jobs")
    assert web.sql("SELECT paused FROM jobq.queues") == [(True,)]
    page.click("Resume mail")
    page.get("button", "Pause")
    assert web.sql("SELECT paused FROM jobq.queues") == [(False,)]


def test_internal_celery_queues_are_hidden(web, open_page):
    for queue in "celery", "celery.bindings", "celeryev.1f", "celery@a.celery.pidbox":
        web.queue(queue)
        web.sql("SELECT jobq.enqueue(%s)", queue)
    web.sql("SELECT jobq.report_worker('celery@a', '{celery,celery@a.celery.pidbox}')")
    web.sql("SELECT jobq.report_worker('flower', '{celeryev.1f}')")
    page = open_page(screen="queue/celeryev.1f")
    page.get("button", "Pause")
    for screen, expected in ("workers", "celery@a"), ("overview", "1 worker"):
        page.show(web.url, screen)
        page.wait_for_text(expected)
        assert not re.search("pidbox|celeryev|bindings|flower", page.text()), page.text()
    page.click("Show 3 internal Celery queues")
    page.get("row", "celeryev.1f")
    page.click("Hide 3 internal Celery queues")
    page.wait_until_gone("row", "celeryev.1f")


def test_long_names_leave_room_for_all_columns(web, open_page):
    queues = [f"{'monthly_reports_' * 5}{n}" for n in range(3)]
    worker = f"celery@{'reporting-' * 6}"
    for queue in queues:
        web.queue(queue, ", max_attempts => 1, events => '{all}'")
        web.sql("SELECT jobq.enqueue(%s, name => %s, group_key => 'a')", queue, queue)
        web.sql("SELECT jobq.fail(job_id, token, 'no data') FROM jobq.dequeue(%s)", queue)
        web.sql("SELECT jobq.schedule(%s, '30 2 29 2 *', %s)", queue, queue)
    web.sql("SELECT jobq.report_worker(%s, %s::text[])", worker, queues)
    page = open_page()
    for screen in "overview", "workers", "dead", "groups", "schedules", "events":
        page.show(web.url, screen)
        page.get("row", "monthly_reports_")
        for width in 1360, 1100:
            page.set_viewport(width, "light")
            tables = page.driver.find_elements("css selector", ".scroll")
            assert all(page.in_view(table) for table in tables), (screen, width)
    page.show(web.url, f"queue/{queues[0]}/all")
    job_name = page.get("row", "no data").find_element("css selector", ".job-name")
    assert job_name.size["width"] > 150, "the error and the payload have squeezed the name"


def test_counts_refresh_automatically(web, open_page):
    web.queue("mail")
    page = open_page()
    page.get("row", "mail")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 1234)")
    page.wait_for_text("1,234")


def test_charts_show_recent_backlog_and_wait_times(web, open_page):
    """Half of the 1,000 jobs just completed, so the rest should drain in one to two minutes."""
    web.set_for_database("jobq.test", "on")
    web.queue("mail")
    # The figures depend on how much of the current minute has passed, so start on the minute.
    [(start,)] = web.sql("SELECT date_trunc('minute', now()) + '2 min'")
    web.set_clock(start)
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 1000)")
    web.set_clock(start + timedelta(minutes=10))
    web.sql("SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('mail', 500)")
    page = open_page()
    row = page.get("row", "Pause")  # matching on "mail" would also find its backlog problem
    page.get("img", "last 500, highest 1,000", row)
    assert 60 <= int(re.search(r"(\d+) s\s+Pause", row.text)[1]) < 120, row.text
    chart = page.get("img", "Backlog. mail: last 500, highest 1,000")
    page.hover(chart)
    until(lambda: "1,000" in chart.text, "the chart does not show the value under the pointer")
    web.set_clock(start + timedelta(hours=3))
    page.click("mail", row)
    page.get("img", "Wait time. p50: none")
    page.click("48 hours")
    assert re.search(
        r"last about (9|10|11)\S* min", page.get("img", "Wait time. p50: last").accessible_name
    )


def test_disabled_button_shows_the_required_grant(web, open_page):
    web.queue("mail")
    page = open_page("app")
    page.click("Pause")
    page.get("alert", "SELECT jobq.grant_queue('mail', 'app', '{manage}')")
    assert web.sql("SELECT paused FROM jobq.queues") == [(False,)]


def test_user_can_sign_in_again_after_a_database_restart(web, open_page):
    web.queue("mail")
    page = open_page()
    page.get("row", "mail")
    web.connection.close()
    restart_server()
    web.reconnect()
    page.get("button", "Sign in")
    page.wait_for_text("mail")
    page.fill("Role", "ops")
    page.fill("Password", "secret")
    page.click("Sign in")
    page.wait_until_gone("button", "Sign in")
    page.click("Pause", page.get("row", "mail"))
    page.get("button", "Resume mail")


def sync_rep_waiters(web, name):
    """Returns the PIDs with this application_name that are waiting for synchronous replication."""
    return web.sql(
        "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        " AND application_name LIKE %s",
        name,
    )


def write_until_the_server_stops():
    with contextlib.suppress(psycopg.Error), psycopg.connect("", autocommit=True) as connection:
        while keep_writing.is_set():
            connection.execute("SELECT pg_logical_emit_message(true, '', '')")


@contextlib.contextmanager
def stalled_commits(web):
    """Makes every COMMIT hang by requiring a synchronous standby that doesn't exist."""
    web.sql("ALTER SYSTEM SET synchronous_standby_names = 'nobody'")
    web.sql("SELECT pg_reload_conf()")
    keep_writing.set()
    threading.Thread(target=write_until_the_server_stops, daemon=True).start()
    try:
        until(lambda: sync_rep_waiters(web, ""), "commits are not waiting for the standby")
        yield
    finally:
        keep_writing.clear()
        with psycopg.connect("", autocommit=True) as admin:
            admin.execute("ALTER SYSTEM RESET synchronous_standby_names")
            admin.execute("SELECT pg_reload_conf()")


def test_change_interrupted_during_commit_is_not_repeated(web, open_page):
    """The change commits but is never acknowledged, so the dashboard must not retry it."""
    web.queue("mail")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail')")
    page = open_page(screen="schedules")
    page.get("row", "nightly")
    with stalled_commits(web):
        page.confirm("Run now")
        until(
            lambda: sync_rep_waiters(web, "jobq-web%"),
            "the change is not waiting for the standby",
        )
        web.connection.close()
        restart_server()
    web.reconnect()
    page.wait_for_text("The change may or may not have been applied.")
    page.fill("Role", "ops")
    page.fill("Password", "secret")
    page.click("Sign in")
    page.wait_until_gone("button", "Sign in")
    page.wait_for_text("The change may or may not have been applied.")
    assert web.sql("SELECT ready FROM jobq.queues") == [(1,)]
    assert web.log().count("function=run_schedule") == 1, web.log()


def test_problems_can_be_fixed_from_the_overview(web, open_page):
    """Each problem is fixed with the button in its row. Raising a limit also opens a dialog."""
    web.queue("orders", ", max_attempts => 1")
    web.queue("mail")
    web.queue("video", ", concurrency => 2")
    web.sql("SELECT jobq.enqueue('orders', group_key => 'order-7') FROM generate_series(1, 3)")
    web.sql("SELECT jobq.fail(job_id, token, 'no stock') FROM jobq.dequeue('orders')")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 5)")
    web.sql("SELECT jobq.pause_queue('mail')")
    page = open_page()
    page.click("Retry 1 job", page.get("row", "blocked by a dead job"))
    page.move_focus_away()
    page.wait_until_gone("row", "blocked by a dead job")
    assert web.sql("SELECT state FROM jobq.groups") == [("ready",)]
    page.click("Resume mail", page.get("row", "Queue mail is paused"))
    page.move_focus_away()
    page.wait_until_gone("row", "Queue mail is paused")
    # Backdate the jobs, since a limit is only reported once jobs have waited for a minute.
    web.sql("SELECT jobq.enqueue('video') FROM generate_series(1, 9)")
    web.sql("SELECT count(*) FROM jobq.dequeue('video', 5)")
    web.sql("UPDATE jobq_internal.job SET created = created - interval '1 hour'")
    page.click("Raise limit", page.get("row", "All slots in video"))
    page.click("Save")
    page.wait_until_gone("dialog", "")
    page.click("Raise limit", page.get("row", "All slots in video"))
    page.fill("Concurrent jobs", "20")
    page.click("Save")
    page.wait_for_text("Updated the limit for video.")
    assert web.sql("SELECT concurrency FROM jobq.queues WHERE queue = 'video'") == [(20,)]
    assert web.log().count("function=alter_queue") == 1, "saving an unchanged form sent a request"


def test_overview_can_requeue_jobs_from_an_unresponsive_worker(web, open_page):
    """Simulates a worker that was killed while holding long leases."""
    web.queue("video")
    web.sql("SELECT jobq.enqueue('video') FROM generate_series(1, 12)")
    web.sql("SELECT count(*) FROM jobq.dequeue('video', 12, worker => 'w3', lease => '9 hours')")
    web.sql("""UPDATE jobq_internal.lease SET started = started - interval '4 hours',
                   lease_until = lease_until - interval '4 hours'""")
    page = open_page()
    page.confirm("Requeue 12 jobs", page.get("row", "Worker w3 stopped responding with 12 jobs"))
    page.wait_for_text("Requeued 12 jobs.")
    until(lambda: web.sql("SELECT ready FROM jobq.queues") == [(12,)], "the jobs are not ready")


def test_a_locked_job_shows_how_to_terminate_its_session(web, open_page):
    web.queue("pay")
    web.sql("SELECT jobq.enqueue('pay')")
    [(job, token)] = web.sql("SELECT job_id, token FROM jobq.dequeue('pay', lease => '9 hours')")
    web.sql("""UPDATE jobq_internal.lease SET started = started - interval '4 hours',
                   lease_until = lease_until - interval '4 hours'""")
    pid = web.connection.info.backend_pid
    with web.connection.transaction():
        web.sql("SELECT jobq.complete(%s, %s)", job, token)
        for screen, title in ("overview", "is blocking jobs in pay"), (f"job/{job}", "has locked"):
            page = open_page(screen=screen)
            page.wait_for_text(title)
            page.wait_for_text(f"PID {pid}")
            page.wait_for_text("run SELECT pg_catalog.pg_terminate_backend")


def test_a_blocked_group_links_to_its_dead_job(web, open_page):
    web.queue("orders", ", max_attempts => 1")
    page = open_page()
    page.wait_for_text("Nothing needs attention")
    jobs = web.sql("SELECT jobq.enqueue('orders', group_key => 'g') FROM generate_series(1, 2)")
    web.sql("SELECT jobq.fail(job_id, token, 'no stock') FROM jobq.dequeue('orders')")
    row = page.get("row", "blocked by a dead job")
    assert "Nothing needs attention" not in page.text()
    page.click(str(jobs[0][0]), row)
    page.get("heading", f"Job {jobs[0][0]}")


def test_new_page_opens_scrolled_to_the_top(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 100)")
    page = open_page()
    page.get("link", "mail").click()
    page.get("heading", "mail")
    assert page.driver.execute_script("return scrollY") == 0


def test_stopped_handlers_can_be_started(web, open_page):
    """Starting handlers requires a separate GRANT on start_handlers()."""
    web.queue("mail")
    web.sql("CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS ''")
    web.sql("SELECT jobq.stop_handlers()")
    web.sql("SELECT jobq.set_handler('mail', 'handle')")
    web.sql("SELECT jobq.enqueue('mail')")
    web.sql("UPDATE jobq_internal.job SET created = created - interval '1 hour'")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.start_handlers TO ops")
    page = open_page()
    page.click("Start handlers")
    page.wait_for_text("Started in-database handlers.")
    until(
        lambda: web.sql("SELECT state FROM jobq.jobs") == [("completed",)],
        "the handler did not run",
    )


def test_failed_schedule_can_be_run_manually(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail')")
    web.sql(
        "UPDATE jobq_internal.schedule SET last_outcome = 'failed', last_error = 'no such role'"
    )
    page = open_page()
    page.confirm("Run nightly now", page.get("row", "no such role"))
    page.wait_for_text("Enqueued job")
    assert web.sql("SELECT ready FROM jobq.queues") == [(1,)]


def test_copied_database_suggests_calling_adopt(web, open_page):
    web.queue("mail")
    origin = web.sql("SELECT id FROM jobq_internal.origin")[0][0]
    web.sql("UPDATE jobq_internal.origin SET id = gen_random_uuid()")
    page = open_page()
    page.get("row", "The extension owner can call jobq.adopt()")
    web.sql("UPDATE jobq_internal.origin SET id = %s", origin)


def test_batch_can_be_closed_by_its_creator(web, open_page):
    """The role that opened the batch needs only the enqueue privilege."""
    web.queue("mail")
    web.sql("SET ROLE app")
    batch = web.sql("SELECT jobq.open_batch('mail')")[0][0]
    web.sql("RESET ROLE")
    page = open_page("app", f"job/{batch}")
    page.confirm("Close batch")
    page.wait_for_text("Batch closed.")
    assert web.sql("SELECT state FROM jobq.jobs") == [("ready",)]


def test_problem_can_be_fixed_using_only_the_keyboard(web, page):
    """Signs in and raises a limit by keyboard, and checks that Escape discards the edit."""
    web.queue("video", ", concurrency => 2")
    web.sql("SELECT jobq.enqueue('video') FROM generate_series(1, 9)")
    web.sql("SELECT count(*) FROM jobq.dequeue('video', 5)")
    web.sql("UPDATE jobq_internal.job SET created = created - interval '1 hour'")
    page.open(web.url)
    page.get("button", "Sign in")
    page.send_keys("ops", Keys.TAB, "secret", Keys.ENTER)
    page.get("button", "Raise limit")
    assert page.tab_to("Raise limit") == ["1 hour", "48 hours", "video"]
    page.send_keys(Keys.ENTER)
    page.get("dialog")
    page.send_keys("50", Keys.ESCAPE)
    until(lambda: not page.find_all("dialog"), "Escape does not close the dialog")
    assert page.focused() == "Raise limit"
    assert web.sql("SELECT concurrency FROM jobq.queues") == [(2,)]
    page.send_keys(Keys.ENTER)
    page.get("dialog")
    assert "Concurrent jobs" in page.focused()
    page.send_keys("20", Keys.ENTER)
    page.wait_for_text("Updated the limit for video.")
    assert web.sql("SELECT concurrency FROM jobq.queues") == [(20,)]


def test_refresh_preserves_keyboard_focus(web, open_page):
    """Focus stays put when counts change, rows are added, and Pause toggles to Resume."""
    web.queue("mail")
    page = open_page()
    page.get("row", "mail")
    page.send_keys("/")
    assert page.driver.switch_to.active_element == page.get("textbox", "Search")
    passed = page.tab_to("Pause")
    assert passed == ["ops", "1 hour", "48 hours", "mail", "mail"], passed
    web.queue("a queue before it")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 1234)")
    page.wait_for_text("1,234")
    page.get("row", "a queue before it")
    page.send_keys(Keys.ENTER)
    until(lambda: page.focused() == "Resume mail", "the focus is lost")
    assert web.sql("SELECT queue FROM jobq.queues WHERE paused") == [("mail",)]
    page.send_keys(Keys.ENTER)
    until(lambda: page.focused() == "Pause mail", "the focus is lost")
    page.tab_back()
    page.send_keys(Keys.ENTER)
    page.get("heading", "Queues / mail")
    assert page.tab_to("Enqueue") == ["Queues /", "1 hour", "48 hours"]


def test_dead_job_can_be_edited_and_retried_without_rounding_numbers(web, open_page):
    """The amount has 20 digits, which JavaScript would round."""
    web.queue("orders", ", max_attempts => 1")
    payload = '{"amount": 12345678901234567890}'
    job = web.sql("SELECT jobq.enqueue('orders', %s::jsonb)", payload)[0][0]
    web.sql("SELECT jobq.fail(job_id, token, 'no currency') FROM jobq.dequeue('orders')")
    page = open_page()
    page.click(f"Job {job}", page.get("row", "no currency"))
    page.click("Edit payload")
    box = page.get("textbox", "Payload")
    assert page.driver.switch_to.active_element == box
    assert "12345678901234567890" in box.get_attribute("value")
    # A validation error must not discard the user's input.
    box.clear()
    box.send_keys('{"amount": 12345678901234567890, "currency": "EUR", "broken"')
    page.click("Save")
    page.get("alert", "invalid input syntax for type json")
    box.send_keys(": false}")
    page.click("Save and retry")
    page.wait_for_text("Job requeued.")
    payload = web.sql("SELECT payload::text FROM jobq.jobs WHERE state = 'ready'")
    assert payload == [('{"amount": 12345678901234567890, "broken": false, "currency": "EUR"}',)]


def test_delete_affects_only_the_selected_jobs(web, open_page):
    web.queue("mail")
    jobs = [row[0] for row in web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 4)")]
    page = open_page(screen="queue/mail")
    for job in jobs[:2]:
        page.get("checkbox", f"Select job {job}").click()
    page.click("Delete 2 jobs")
    page.click("Keep them")
    page.confirm("Delete 2 jobs")
    page.wait_for_text("Deleted 2 jobs.")
    page.move_focus_away()
    page.wait_until_gone("link", str(jobs[0]))
    assert web.sql("SELECT job_id FROM jobq.jobs ORDER BY 1") == [(job,) for job in jobs[2:]]


def test_selected_jobs_can_be_retried_promoted_and_cancelled(web, open_page):
    web.queue("mail", ", max_attempts => 1")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 2)")
    web.sql("SELECT jobq.fail(job_id, token, 'no address') FROM jobq.dequeue('mail', 2)")
    later = web.sql("SELECT jobq.enqueue('mail', delay => '1 day')")[0][0]
    # A stale page could still offer "Run now" for these dead jobs. That must not redrive them.
    dead = [str(job) for (job,) in web.sql("SELECT job_id FROM jobq.dead_letters")]
    assert web.call("run_now", {"job_ids": dead}, web.sign_in("ops"))[1] == {"result": 0}
    page = open_page(screen="queue/mail/dead")
    page.get("checkbox", "Select all").click()
    page.click("Retry 2 jobs")
    page.wait_for_text("Requeued 2 jobs.")
    page.show(web.url, "queue/mail/delayed")
    page.get("checkbox", f"Select job {later}").click()
    page.confirm("Run 1 job now")
    page.wait_for_text("Promoted 1 job to run now.")
    assert web.sql("SELECT ready FROM jobq.queues") == [(3,)]
    page.show(web.url, "queue/mail/ready")
    page.get("checkbox", f"Select job {later}").click()
    page.confirm("Cancel 1 job")
    page.wait_for_text("Cancelled 1 job.")
    assert web.sql("SELECT state FROM jobq.job(%s)", later) == [("cancelled",)]
    page.show(web.url, f"job/{later}")
    page.confirm("Delete")
    page.wait_for_text("Job deleted.")
    assert web.sql("SELECT state FROM jobq.job(%s)", later) == []


def test_producer_can_cancel_only_its_own_jobs(web, open_page):
    web.queue("mail")
    others = web.sql("SELECT jobq.enqueue('mail')")[0][0]
    web.sql("SET ROLE app")
    own = web.sql("SELECT jobq.enqueue('mail', delay => '1 day')")[0][0]
    web.sql("RESET ROLE")
    page = open_page("app", f"job/{others}")
    page.wait_for_text("Job not found.")
    page.show(web.url, f"job/{own}")
    page.confirm("Cancel job")
    page.wait_for_text("Job cancelled.")
    states = dict(web.sql("SELECT job_id, state FROM jobq.jobs"))
    assert states == {others: "ready", own: "cancelled"}, states


def test_search_finds_a_job_by_unique_key_prefix(web, open_page):
    web.queue("orders")
    job = web.sql("SELECT jobq.enqueue('orders', unique_key => 'order 17')")[0][0]
    page = open_page()
    page.fill("Search", "order 1\n")
    page.click("order 17", page.get("row", "Unique key"))
    page.get("heading", f"Job {job}")


def test_search_finds_payload_text_across_queues_and_states(web, open_page):
    """The search must also find matches beyond the scan limit of a single request."""
    web.queue("mail")
    web.queue("orders")
    web.queue("private", manage=None)
    web.sql("SELECT jobq.schedule('weekly-receipts', '30 2 29 2 *', 'mail')")
    payload = json.dumps({"to": [{"address": "Ann <Ann@example.org>"}], "api_key": "hunter"})
    enqueue = "SELECT jobq.enqueue(%s, %s::jsonb, 'send_receipt')"
    sent, waiting, _ = (web.sql(enqueue, q, payload)[0][0] for q in ("mail", "orders", "private"))
    web.sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail')")
    web.sql(
        "SELECT jobq.enqueue('mail', to_jsonb(repeat('x', 250000))) FROM generate_series(1, 45)"
    )
    page = open_page()
    page.fill("Search", "ann@example.org\n")
    page.get("heading", "Search: ann")

    def searched_all():
        for further in page.find_all("button", "Continue searching"):
            further.click()
        return "more jobs to search" not in page.text()

    until(searched_all, "the search did not finish")
    assert "Completed" in page.get("row", str(sent)).text
    assert "orders" in page.get("row", str(waiting)).text
    assert len(page.find_all("row")) == 2 and "hunter" not in page.driver.page_source
    web.sql("SELECT jobq.enqueue('orders', name => 'ship') FROM generate_series(1, 60)")
    page.show(web.url, "search/ship")
    page.get("button", "Continue searching")
    until(searched_all, "the search did not finish")
    page.wait_for_text("60 results")
    page.show(web.url, "search/Receipt")
    page.get("row", "weekly-receipts")
    page.click("send_receipt", page.get("row", "Job name"))
    page.get("heading", "Queues / mail")
    for typed in "ann@example.org", '"ann@example.org"', '{"api_key": "hunter"}':
        page.show(web.url, "queue/orders/dead")
        page.fill("Payload contains", typed + "\n")
        page.click("Search all states")
        page.get("row", str(waiting))
        assert not page.find_all("row", "ship")


def test_action_that_changes_nothing_is_reported_as_a_failure(web, open_page):
    """The jobs change state while the confirmation dialog is open."""
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 3)")
    page = open_page(screen="queue/mail")
    page.get("checkbox", "Select all").click()
    page.click("Delete 3 jobs")
    web.sql("SELECT FROM jobq.dequeue('mail', worker => 'w1', lease => '1 hour')")
    page.click("Delete 3 jobs", page.get("dialog"))
    page.get("alert", "Skipped 1 job.")
    page.wait_for_text("Deleted 2 jobs.")
    page.show(web.url, "workers")
    page.click("Requeue 1 job")
    web.sql("SELECT jobq.end_leases('w1')")
    page.click("Requeue 1 job", page.get("dialog"))
    page.get("alert", "Nothing was changed.")


def test_chart_rates_are_not_extrapolated_from_a_partial_minute(web, open_page):
    web.queue("mail")
    script = """return import('./flow.js').then(flow => [60, 3600].map(
        step => flow.rates({step, elapsed: 0.5, ready: [null, 60, arguments[0]],
            began_at: 0, first_counted_at: 1000 * step * arguments[1]}, 'ready')))"""
    run = open_page().driver.execute_script
    assert run(script, 0, 1) == [[None, 60, 0], [None, 1, 0]]
    assert run(script, 90, 1) == [[None, 60, 90], [None, 1, 3]]
    # The server started halfway through the second bucket.
    assert run(script, 90, 1.5) == [[None, 60, 90], [None, 2, 3]]


XSS_TEXT = "<img/src=x/onerror=alert(1)></script><svg onload=alert(2)>&lt;'\"\u202e" + "W" * 30


def test_user_supplied_text_is_escaped_on_every_screen(web, open_page):
    """Puts an XSS payload in every field that producers or workers control. Covers dialogs too."""
    web.set_for_database("jobq.test", "on")
    names = XSS_TEXT, "__proto__"
    for text in names:
        web.queue(text, ", max_attempts => 1, events => '{all}', lease => '20 min'")
        for statement in (
            "SELECT jobq.schedule($t, '@yearly', $t, job_name => $t), jobq.run_schedule($t)",
            "SELECT jobq.fail(job_id, token, $t) FROM jobq.dequeue($t, worker => $t)",
            "SELECT jobq.enqueue($t, $j, $t, headers => $j, unique_key => $t)",
            """SELECT jobq.suspend(job_id, token, $t) FROM (SELECT job_id, token,
                   jobq.step(job_id, token, $t, $j), jobq.log(job_id, token, jsonb_build_array($t,
                       jsonb_build_object('level', $t, 'message', $t), $j)),
                   jobq.spawn(job_id, token, 'children', jsonb_build_array(
                       jsonb_build_object('name', $t, 'group_key', $t, 'payload', $j)))
               FROM jobq.dequeue($t, worker => $t) OFFSET 0) d""",
            "SELECT jobq.fail(job_id, token, $t) FROM jobq.dequeue($t, worker => $t)",
            "SELECT jobq.enqueue($t, $j, $t) FROM generate_series(1, 3)",
            "SELECT jobq.complete(job_id, token, $j) FROM jobq.dequeue($t, worker => $t)",
            "SELECT jobq.progress(job_id, token, $j) FROM jobq.dequeue($t, worker => $t)",
            "SELECT jobq.report_worker($t, ARRAY[$t], '{1}', $t, $t), jobq.pause_queue($t, $t)",
        ):
            statement = statement.replace("$j", "jsonb_build_object($t, $t)")
            web.connection.execute(statement.replace("$t", "%(t)s::text"), {"t": text})
    web.sql("SELECT jobq.test_clock('10 min')")
    page = open_page()
    for text in names:
        word = urllib.parse.quote(text, safe="")
        shown = text.replace("\u202e", "<U+202E>")
        screens = ["overview", "dead", "groups", "schedules", f"schedules/{word}", "workers"]
        screens += ["events", f"search/{word}", f"queue/{word}/dead", f"queue/{word}/active"]
        jobs = (
            "SELECT max(job_id) FROM jobq.jobs WHERE queue = %s AND state <> 'ready' GROUP BY state"
        )
        screens += [f"job/{job}" for (job,) in web.sql(jobs, text)]
        for screen in screens if text == XSS_TEXT else screens[-5:]:
            page.show(web.url, screen)
            page.wait_for_text(shown)
            assert "\u202e" not in page.text(), screen
            assert page.count("img, [onload], [onerror], body script") == 0, screen
            page.set_viewport(390, "light")
            assert page.horizontal_overflow() == 0, screen
            page.set_viewport(1360, "light")
    page.show(web.url, "workers")
    page.click("Requeue 1 job", page.get("row", "onerror"))
    page.click("Requeue 1 job", page.get("dialog", "onerror"))
    page.wait_for_text("Requeued 1 job.")
    assert page.count("img, [onload], [onerror], body script") == 0


def test_secrets_are_masked_until_the_user_reveals_them(web, open_page):
    """Masking also applies to values nested in objects and arrays."""
    web.queue("mail")
    payload = {
        "to": "ann",
        "password": {"value": "1111"},
        "tokens": ["2222", {"id": 3333}],
        "Secret": "4444",
        "from": "bob",
        "max_tokens": 500,
    }
    job = web.sql("SELECT jobq.enqueue('mail', %s::jsonb)", json.dumps(payload))[0][0]
    page = open_page(screen="queue/mail")
    page.wait_for_text('"to": "ann"')
    for screen in "queue/mail", f"job/{job}":
        page.show(web.url, screen)
        page.wait_for_text('"from": "bob"')
        assert not re.search("1111|2222|3333|4444", page.text()), page.text()
    assert '"max_tokens": 500' in page.text()
    page.click("Show")
    for value in "1111", "2222", "3333", "4444":
        page.wait_for_text(value)


def test_masking_covers_truncated_secrets_but_not_harmless_values(web, open_page):
    """No part of a secret may leak, no matter where the text is truncated."""
    keys = "api_key apiKey X-API-Key APIKey Authorization Set-Cookie PGPASSWORD password2 sessionId"
    keys += " argsrepr kwargsrepr"
    texts = [
        "postgres://ann:ZZ@db/shop",
        "redis://:1ZZ@cache:6379 and amqp://a:Z/Z@b",
        "https://a.example:8443/?page=2&access_token=ZZ",
        "host=db password='ZZ ZZ'",
        "GET /\x01\nAuthorization: Basic ZZ\nCookie: a=ZZ; b=ZZ",
        '{"client_secret": "Z\\" Z"}',
        "{'api_key': ['ZZ', 'ZZ']}",
        "Authorization: ApiKey ZZ",
        "user[password]=ZZ&secret=Secret('ZZ')",
        "postgres:\\/\\/ann:ZZ@db",
        "Key (api_key)=(ZZ) already exists",
    ]
    secrets = [{"progress": json.dumps({key: "ZZ"})} for key in keys.split()]
    secrets += [{"error": text} for text in texts] + [{"result": json.dumps(t)} for t in texts]
    cut = [{k: v[: n + 1]} for row in secrets for k, v in row.items() for n in range(len(v))]
    cut.append({"error": "redis://:Z@Z@cache"})
    keys = "token_count tokenCount max_tokens tokenizer author secretary passenger group_key"
    harmless = [{"payload": json.dumps({key: 12})} for key in keys.split()]
    harmless.append({"error": "TokenError: max_tokens=5 at http://a:80/b@c and http://[::1]:80"})
    script = "return import('./secrets.js').then(secrets => arguments[0].map(secrets.masked))"
    web.queue("mail")
    page = open_page()
    for row in page.driver.execute_script(script, cut):
        assert row.pop("unmasked") and "Z" not in str(row), row
    for row in page.driver.execute_script(script, harmless):
        assert row.pop("unmasked") == row, row


def test_no_screen_shows_a_secret(web, open_page):
    """Editing and retrying must still use the real values rather than the masked ones."""
    url = "postgres://ann:hunter@db/shop"
    content = json.dumps({"api_key": "hunter", "url": url, "token_count": 12})
    web.queue("mail", ", max_attempts => 1, events => '{dead}'")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail', %s::jsonb)", content)
    web.sql("SELECT jobq.run_schedule('nightly')")
    job = web.sql("SELECT jobq.enqueue('mail', %s, headers => %s)", content, content)[0][0]
    web.sql("SELECT jobq.signal(%s, 'go', %s)", job, content)
    for lease in web.sql("SELECT job_id, token FROM jobq.dequeue('mail', 2)"):
        web.sql("SELECT jobq.step(%s, %s, 'first', %s)", *lease, content)
        web.sql("SELECT jobq.log(%s, %s, %s)", *lease, f'["opens {url}", {content}]')
        web.sql("SELECT jobq.fail(%s, %s, %s)", *lease, f"cannot reach {url}")
    page = open_page()

    def is_hidden():
        page.wait_for_text("postgres://ann:")
        return "hunter" not in page.driver.page_source + page.driver.current_url

    for screen in "overview", "events", "schedules", "schedules/nightly", f"job/{job}", "dead":
        page.show(web.url, screen)
        assert is_hidden(), screen
    page.get("link", "cannot reach").click()
    page.get("link", str(job))
    assert is_hidden()
    page.show(web.url, f"job/{job}")
    page.click("Edit payload")
    page.get("textbox", "Payload").send_keys(" ")
    page.click("Save")
    page.wait_for_text("Payload saved.")
    assert web.sql("SELECT payload FROM jobq.job(%s)", job) == [(json.loads(content),)]
    page.click("Show")
    page.wait_for_text(f"cannot reach {url}")
    page.show(web.url, "dead")
    page.confirm("Retry 2 jobs", page.get("row", "cannot reach"))
    page.wait_for_text("Retried 2 jobs.")


def test_large_and_deeply_nested_payloads_are_displayed(web, open_page):
    """Uses a 256 kB single-line payload, and another nested 1,000 levels deep."""
    web.queue("mail")
    wide = web.sql("SELECT jobq.enqueue('mail', to_jsonb(repeat('x', 262000)))")[0][0]
    deep = web.sql("SELECT jobq.enqueue('mail', (repeat('[', 1000) || repeat(']', 1000))::jsonb)")
    page = open_page(screen=f"job/{wide}")
    page.wait_for_text("xxxxx")
    page.show(web.url, f"job/{deep[0][0]}")
    page.wait_for_text("[")
    page.show(web.url, "queue/mail")
    page.get("link", str(wide))


def test_no_payloads_option_prevents_reading_and_searching_payloads(web):
    web.queue("mail")
    job = web.sql("SELECT jobq.enqueue('mail', '{\"to\": \"ann\"}')")[0][0]
    web.start("--no-payloads")
    session = web.sign_in("ops")
    ready = {"queue": "mail", "state": "ready"}
    for name, values in (("job", {"job_id": job}), ("list_jobs", ready)):
        status, reply = web.call(name, values, session)
        assert status == 200 and len(reply["rows"]) == 1 and "ann" not in str(reply), reply
    # A correct guess must be indistinguishable from a wrong one.
    for guess in "ann", "x":
        assert web.call("list_jobs", {**ready, "has_text": guess}, session)[1]["rows"] == []


def test_dead_jobs_are_grouped_and_retried_by_error(web, open_page):
    web.queue("orders", ", max_attempts => 1")
    web.sql("SELECT jobq.enqueue('orders') FROM generate_series(1, 7)")
    web.sql("""SELECT jobq.fail(job_id, token, 'no stock for the article number ' || job_id)
               FROM jobq.dequeue('orders', 5)""")
    web.sql("SELECT jobq.fail(job_id, token, 'no address') FROM jobq.dequeue('orders', 2)")
    page = open_page(screen="dead")
    page.set_viewport(390, "light")
    error = page.get("cell", "no stock for the article")
    assert page.in_view(error) and "orders" in error.text, error.text
    page.set_viewport(1360, "light")
    page.click("no address")
    page.get("heading", "Queues / orders")
    page.wait_for_text("no address")
    page.wait_until_gone("row", "no stock")
    page.click("Dead jobs")
    page.confirm("Retry 5 jobs", page.get("row", "no stock"))
    page.wait_for_text("Retried 5 jobs.")
    page.move_focus_away()
    page.wait_until_gone("row", "no stock")
    page.get("button", "Retry 2 jobs")
    assert web.sql("SELECT ready, dead FROM jobq.queues") == [(5, 2)]


def test_an_outdated_job_is_retried_only_on_its_own_page(web, open_page):
    web.queue("orders", ", max_attempts => 1")
    [(batch,)] = web.sql("SELECT jobq.open_batch('orders')")
    members = "SELECT jobq.enqueue('orders', batch => %s) FROM generate_series(1, 2)"
    (old,), _ = web.sql(members, batch)
    web.sql("SELECT jobq.close_batch(%s)", batch)
    web.sql("SELECT jobq.fail(job_id, token, 'no address') FROM jobq.dequeue('orders', 2)")
    web.sql("SELECT jobq.cancel(%s)", old)
    page = open_page(screen=f"job/{batch}")
    page.get("button", "Retry 1 of 2 dead jobs")
    page.show(web.url, "dead")
    page.get("heading", "Dead jobs")
    page.get("button", "Retry 1 job")
    page.click("no address")
    page.get("row", "outdated")
    page.get("checkbox", "Select all on this page").click()
    page.click("Retry 1 job")
    page.wait_for_text("Requeued 1 job.")
    assert web.sql("SELECT job_id FROM jobq.dead_letters") == [(old,)]
    page.click(str(old))
    page.wait_for_text("The job is outdated")
    page.click("Retry")
    page.click("Retry", page.get("dialog", "Retry it anyway?"))
    page.wait_for_text("Job requeued.")


def test_the_most_frequent_error_comes_first(web, open_page):
    """The most frequent error sorts after 60 other kinds, in each of two queues."""
    for queue in "mail", "orders":
        web.queue(queue, ", max_attempts => 1")
        web.sql("SELECT jobq.enqueue(%s) FROM generate_series(1, 63)", queue)
        web.sql(
            """SELECT jobq.fail(job_id, token, CASE WHEN n > 60 THEN 'too late' ELSE
                       'no ' || chr(97 + n::int / 10) || chr(97 + mod(n::int, 10)) END)
                   FROM (SELECT *, row_number() OVER () AS n FROM jobq.dequeue(%s, 63)) d""",
            queue,
        )
    page = open_page(screen="dead")
    page.get("row", "too late")
    assert "too late" in page.find_all("row")[0].text, page.text()
    page.select_option("Queue", "orders")
    page.click("Find")
    page.wait_until_gone("row", "mail")
    page.get("row", "too late")


def test_retry_all_from_the_overview_covers_more_than_100_jobs(web, open_page):
    web.queue("mail", ", max_attempts => 1")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 150)")
    web.sql("SELECT count(jobq.fail(job_id, token, 'no')) FROM jobq.dequeue('mail', 150)")
    page = open_page()
    page.click("Retry all with this error", page.get("row", "jobs in mail failed permanently"))
    page.click("Retry 150 jobs", page.get("dialog"))
    page.wait_for_text("Retried 150 jobs.")


def test_blocked_groups_can_be_filtered_paged_and_unblocked(web, open_page):
    """The longest-blocked groups are listed first, and paging reaches all the rest."""
    for queue in "def":
        web.queue(queue, ", max_attempts => 1")
        web.sql(
            "SELECT jobq.enqueue(%s, group_key => %s || n) FROM generate_series(101, 160) n",
            queue,
            queue,
        )
        web.sql("SELECT count(jobq.fail(job_id, token, 'no')) FROM jobq.dequeue(%s, 60)", queue)
    web.sql(
        "UPDATE jobq_internal.blocked_group SET since = since - interval '5 h' WHERE queue_id ="
        " (SELECT id FROM jobq_internal.queue WHERE name = 'f')"
    )
    page = open_page(screen="groups")
    assert " in f is blocked" in page.get("row", "is blocked").text
    page.wait_for_text("There may be more groups.")
    page.select_option("Queue", "e")
    page.select_option("Status", "Blocked or paused")
    page.click("Find")
    page.click("Next")
    page.wait_until_gone("link", "Next")
    group = page.get("cell", "e1").text
    page.click("Skip job", page.get("row", group))
    page.click("Leave blocked", page.get("dialog", "this cannot be undone"))
    assert "function=unblock_group" not in web.log()
    page.confirm("Skip job", page.get("row", group))
    page.wait_for_text(f"Group {group} is no longer blocked.")
    assert web.sql("SELECT count(*) FROM jobq.groups WHERE group_key = %s", group) == [(0,)]


def test_group_can_be_found_paused_and_resumed(web, open_page):
    web.queue("orders")
    web.sql("""SELECT jobq.enqueue('orders', group_key => 'order-' || i)
               FROM generate_series(1, 3) i""")
    page = open_page(screen="groups")
    page.fill("Key begins", "order-2\n")
    page.wait_until_gone("row", "order-1")
    page.click("Pause", page.get("row", "order-2"))
    page.wait_for_text("Group order-2 is paused.")
    assert web.sql("SELECT group_key FROM jobq.groups WHERE state = 'blocked'") == [("order-2",)]
    page.click("Resume order-2", page.get("row", "Group order-2 in orders is paused"))
    page.wait_for_text("Resumed group order-2.")
    assert web.sql("SELECT DISTINCT state FROM jobq.groups") == [("ready",)]


def test_schedule_can_be_run_paused_and_resumed(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail')")
    page = open_page(screen="schedules")
    page.confirm("Run now", page.get("row", "nightly"))
    page.wait_for_text("Enqueued job")
    assert web.sql("SELECT ready FROM jobq.queues") == [(1,)]
    page.click("Pause")
    page.get("button", "Resume")
    assert web.sql("SELECT state, owner FROM jobq.schedules") == [("disabled", "postgres")]
    page.click("Resume")
    page.get("button", "Pause")
    assert web.sql("SELECT state, owner FROM jobq.schedules") == [("active", "postgres")]


def test_schedule_list_supports_paging_and_search(web, open_page):
    web.queue("mail")
    web.queue("reports")
    web.sql("""SELECT jobq.schedule('user-' || i, '30 2 29 2 *', 'mail')
               FROM generate_series(100, 202) i""")
    web.sql("SELECT jobq.schedule('yearly', '30 2 29 2 *', 'reports')")
    web.sql("UPDATE jobq_internal.schedule SET last_outcome = 'failed' WHERE name = 'yearly'")
    page = open_page(screen="schedules")
    page.wait_for_text("100 schedules on this page")
    page.wait_for_text("Schedule yearly could not enqueue its job")
    page.driver.find_element("link text", "Next").click()
    page.wait_for_text("4 schedules on this page")
    page.fill("Name contains", "R-20\n")
    page.wait_for_text("3 schedules")
    page.show(web.url, "schedules//queue%3Dreports")
    page.wait_for_text("1 schedule")


def test_schedule_page_shows_only_its_own_runs(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail')")
    web.sql("SELECT jobq.schedule('weekly', '30 2 29 2 *', 'mail')")
    web.sql("""INSERT INTO jobq_internal.schedule_run (schedule, instant, outcome, at, detail) VALUES
                   ('nightly', '2026-01-02 02:30+0', 'failed', '2026-01-02 02:30+0', 'no role'),
                   ('weekly', '2026-01-05 02:30+0', 'missed', '2026-01-05 09:00+0', 'no server')""")
    page = open_page(screen="schedules")
    page.set_viewport(390, "light")
    assert "days ago" in page.get("row", "nightly").text
    page.set_viewport(1360, "light")
    page.click("nightly")
    page.get("row", "no role")
    page.wait_until_gone("row", "weekly")
    assert not page.find_all("row", "no server")


def test_queue_limits_can_be_edited(web, open_page):
    web.queue("mail", ", concurrency => 5")
    page = open_page(screen="queue/mail")
    page.wait_for_text("0 of 5 slots")
    page.click("Edit limits")
    page.fill("Concurrent jobs", "")
    page.fill("Jobs per interval", "100")
    page.fill("Interval", "1 min")
    page.click("Save")
    page.wait_for_text("of 100 cost units/min")
    assert web.sql("SELECT concurrency, rate_limit FROM jobq.queues") == [(None, 100)]
    web.sql("SELECT jobq.alter_queue('mail', keep_completed => '0')")
    page.wait_for_text("mail keeps no history")
    page.wait_for_text("100 cost units/min")
    # Navigating to another screen closes the dialog.
    page.click("Edit limits")
    page.get("dialog")
    page.show(web.url, "workers")
    assert not page.find_all("dialog")


def test_jobs_can_be_requeued_from_the_workers_page(web, open_page):
    web.queue("video")
    web.sql("SELECT jobq.enqueue('video') FROM generate_series(1, 12)")
    web.sql("SELECT count(*) FROM jobq.dequeue('video', 12, worker => 'w3', lease => '2 hours')")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.drain_worker, jobq.undrain_worker TO ops")
    page = open_page(screen="workers")
    page.set_viewport(390, "light")
    assert page.in_view(page.get("button", "Drain"))
    page.confirm("Requeue 12 jobs", page.get("row", "w3"))
    page.wait_for_text("Requeued 12 jobs.")
    until(lambda: web.sql("SELECT ready FROM jobq.queues") == [(12,)], "the jobs are not ready")


def test_menu_shows_problem_and_dead_job_counts(web, open_page):
    create_sample_queues(web)
    page = open_page(screen="events")
    page.get("link", "Overview")
    assert re.search(r"Overview\s+13\s+Failures\s+Dead jobs\s+12", page.text()), page.text()


def test_overview_initially_shows_three_problems_of_each_kind(web, open_page):
    """The sample data has 12 blocked groups and one paused queue."""
    create_sample_queues(web)
    page = open_page()
    page.get("button", "Show all 13")
    assert page.count(".problem") == 4, page.text()
    page.click("Show all 13")
    page.get("button", "Show the worst 4")
    assert page.count(".problem") == 13, page.text()


def test_draining_a_worker_requires_a_grant_and_can_be_undone(web, open_page):
    """Also checks that silent workers are listed first."""
    web.queue("video")
    web.sql("SELECT jobq.enqueue('video') FROM generate_series(1, 5)")
    web.sql("SELECT count(*) FROM jobq.dequeue('video', 2, worker => 'w1', lease => '1 hour')")
    web.sql("SELECT count(*) FROM jobq.dequeue('video', 2, worker => 'w2', lease => '9 hours')")
    web.sql("""UPDATE jobq_internal.lease SET started = started - interval '4 hours',
                   lease_until = lease_until - interval '4 hours' WHERE worker = 'w2'""")
    page = open_page(screen="workers")
    page.wait_for_text("4 h ago")
    assert not page.find_all("button", "Drain")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.drain_worker TO ops")
    assert not open_page(screen="workers").find_all("button", "Drain")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.undrain_worker TO ops")
    assert "w2" in open_page(screen="workers").get("row", "Drain").text, page.text()
    web.sql(
        "UPDATE jobq_internal.lease SET started = started - interval '3 hours' WHERE worker = 'w1'"
    )
    page.get("row", "3 h")
    assert re.search(r"just now|\b(\d+ s|\d min) ago", page.get("row", "w1").text), page.text()
    page.confirm("Drain", page.get("row", "Silent"))
    page.wait_for_text("w2 is no longer accepting new jobs.")
    assert web.sql("SELECT count(*) FROM jobq.dequeue('video', worker => 'w2')") == [(0,)]
    web.sql("SELECT jobq.drain_worker('w1')")
    page.click("Resume", page.get("row", "Draining"))
    page.wait_for_text("w1 is accepting jobs again.")


def test_group_weight_can_be_set_and_reset(web, open_page):
    web.queue("orders")
    web.sql("SELECT jobq.enqueue('orders', group_key => 'order-7')")
    page = open_page(screen="groups")

    def change(label, value):
        page.click("Edit")
        page.fill(label, value)
        page.click("Save")
        page.wait_for_text("Updated group order-7.")
        return web.sql("SELECT weight, rate_limit FROM jobq.groups")

    assert change("Weight", "5") == [(5, None)]
    assert change("Weight", "") == [(1, None)]


def test_suspended_job_can_be_signaled_and_rescheduled(web, open_page):
    web.queue("orders")
    job = web.sql("SELECT jobq.enqueue('orders')")[0][0]
    web.sql("SELECT jobq.suspend(job_id, token, 'paid') FROM jobq.dequeue('orders')")
    after = web.sql("SELECT jobq.enqueue('orders', after => ARRAY[%s::bigint])", job)[0][0]
    page = open_page(screen="queue/orders/pending")
    page.get("cell", f"job {job}")
    web.sql("SELECT jobq.delete_jobs(ARRAY[%s::bigint])", after)
    page.show(web.url, "queue/orders/suspended")
    row = page.get("row", "paid").text
    assert re.search(r"signal\s+paid\s+(just now|\d+ \w+ ago)", row), page.text()
    page.show(web.url, f"job/{job}")
    # The job cannot proceed without the signal, so "Run now" is hidden and has no effect.
    assert not page.find_all("button", "Run now")
    assert web.call("run_now", {"job_ids": [job]}, web.sign_in("ops"))[1] == {"result": 0}
    page.click("Reschedule")
    assert not page.find_all("textbox", "Not before")
    page.fill("Priority", "7")
    page.click("Save")
    page.wait_for_text("Job rescheduled.")
    page.click("Send paid")
    page.fill("Payload", '{"euro": 12345678901234567890}')
    page.click("Send", page.get("dialog"))
    page.wait_for_text("The signal was delivered.")
    assert web.sql("SELECT name, payload::text FROM jobq.signals") == [
        ("paid", '{"euro": 12345678901234567890}')
    ]
    page.wait_until_gone("button", "Send paid")
    page.click("Reschedule")
    page.fill("Not before", "2100-01-02 03:04 Europe/Berlin")
    page.click("Save")
    page.wait_for_text("2100-01-02 02:04:00")
    assert web.sql("SELECT priority, state FROM jobq.jobs") == [(7, "delayed")]


def test_enabling_failure_events_keeps_existing_event_settings(web, open_page):
    web.queue("mail", ", events => '{completed}', max_attempts => 1")
    web.queue("orders", ", events => '{all}'")
    page = open_page(screen="events")
    page.click("turned off in 1 queue")
    page.click("Turn them on")
    page.wait_until_gone("button", "turned off")
    web.sql("SELECT jobq.enqueue('mail')")
    web.sql("SELECT jobq.fail(job_id, token, 'no such address') FROM jobq.dequeue('mail')")
    page.get("row", "no such address")
    events = web.sql("SELECT events FROM jobq.queues WHERE queue = 'mail'")[0][0]
    assert sorted(events) == ["completed", "dead", "failed", "group_blocked"], events


def test_events_are_listed_newest_first_and_can_be_filtered_and_frozen(web, open_page):
    """The newest event must be shown even if more than a page of older events precedes it."""
    for queue in "mail", "orders":
        web.queue(queue, ", events => '{all}', max_attempts => 1")
    web.sql("SELECT jobq.enqueue('mail', name => 'old') FROM generate_series(1, 700)")
    web.sql("SELECT jobq.enqueue('orders', name => 'new')")
    page = open_page(screen="events")
    page.get("row", "new")
    assert "new" in page.find_all("row")[0].text, page.text()
    page.select_option("Queue", "orders")
    page.click("Find")
    page.wait_until_gone("row", "old")
    page.get("row", "new")
    page.click("Freeze")
    web.sql("SELECT jobq.enqueue('orders', name => 'newer')")
    web.sql("SELECT jobq.fail(job_id, token, 'no') FROM jobq.dequeue('orders', 2)")
    until(
        lambda: re.search(r"Dead jobs\s+2", page.text()),
        "the menu's dead job count was not updated",
    )
    assert not page.find_all("row", "newer"), page.text()
    page.click("Unfreeze")
    page.get("row", "newer")


def test_each_role_sees_only_what_its_privileges_allow(web, open_page):
    """Each screen shows either its content or the grant needed. Read-only roles get no actions."""
    create_sample_queues(web)
    web.sql("SELECT jobq.grant_queue(queue, 'reader', '{read}') FROM jobq.queues")
    job = web.sql("SELECT min(job_id) FROM jobq.jobs WHERE state = 'active'")[0][0]
    screens = {
        "overview": "Needs attention",
        "workers": "w3",
        "dead": "no stock",
        "groups": "order-7",
        "schedules": "nightly",
        "events/queue%3Dorders": "charge",
        "queue/orders/dead": "no stock",
        "search/order": "order 17",
        f"job/{job}": "charge",
    }
    roles = {"ops": screens, "reader": screens, "watcher": ["overview", "workers"]}
    for role in *roles, "app", "stranger":
        page = open_page(role)
        for screen, content in screens.items():
            page.show(web.url, screen)
            text, allowed = page.text(), screen in roles.get(role, [])
            names_grant = f"'{role}', '{{read}}')" in text or "lack the read privilege" in text
            assert (content in text, names_grant) == (allowed, not allowed), (role, screen)
            assert not re.search("null|undefined|NaN|No dead|Nothing needs|No sched", text)
            if role in ("watcher", "app"):
                assert not re.search("order-|no stock|charge|nightly", text)
                assert page.count("a[href^='#job'], a[href*=error_kind]") == 0
                assert screen != "queue/orders/dead" or "Wait time" in text
            if role in ("watcher", "reader"):
                for button in page.find_all("button"):
                    assert re.match(rf"{role}|\d+ hour|Find|Freeze|Copy|Show", button.text), screen
                assert not page.find_all("checkbox", "Select")


def test_privileges_apply_per_queue(web, open_page):
    create_sample_queues(web)
    web.sql("SELECT jobq.grant_queue('mail', 'reader', '{read}')")
    web.sql("SELECT jobq.grant_queue('orders', 'reader', '{enqueue}')")
    page = open_page("reader")
    page.wait_for_text("cannot view problems for orders.")
    assert not page.find_all("button", "Resume mail")
    page.show(web.url, "dead")
    page.wait_for_text("No dead jobs in the other queues.")
    page.set_viewport(390, "dark")
    assert (page.accessibility_violations(), page.horizontal_overflow()) == ([], 0)
    page.wait_for_text("grant_queue('orders', 'reader', '{read}')")
    web.sql("SELECT jobq.grant_queue('orders', 'reader', '{read}')")
    page.get("row", "no stock")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.drain_worker, jobq.undrain_worker TO watcher")
    open_page("watcher", "workers").get("button", "Drain")


def test_unconfirmed_handler_has_no_one_click_fix(web, open_page):
    web.queue("mail")
    web.sql("""GRANT CREATE ON SCHEMA public TO ops; SET ROLE ops;
               CREATE FUNCTION send(jsonb) RETURNS void LANGUAGE sql AS '';
               SELECT jobq.set_handler('mail', 'send'); RESET ROLE""")
    web.sql("REASSIGN OWNED BY ops TO app")
    page = open_page()
    row = page.get("row", "A handler for mail is not confirmed")
    assert not page.find_all("button", within=row) and "SELECT" not in row.text


def assert_no_action_buttons(web, page):
    """Asserts that the screens render, but without any buttons that modify data."""
    for screen in (
        "overview",
        "queue/mail",
        "groups",
        f"job/{web.job}",
        "schedules",
        "workers",
        "events",
    ):
        page.show(web.url, screen)
        page.get("link", "Overview")
        buttons = {button.text for button in page.find_all("button")}
        assert buttons <= {"ops", "1 hour", "48 hours", "Find", "Freeze", "Copy"}, (screen, buttons)


def test_read_only_mode_hides_action_buttons(web, open_page):
    web.queue("mail", ", events => '{all}'")
    web.job = web.sql("SELECT jobq.enqueue('mail', group_key => 'ann')")[0][0]
    web.sql("SELECT jobq.pause_queue('mail')")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail')")
    web.start("--read-only")
    assert_no_action_buttons(web, open_page())


def test_a_standby_is_read_only(web, open_page):
    web.queue("mail", ", events => '{all}'")
    web.job = web.sql("SELECT jobq.enqueue('mail', group_key => 'ann')")[0][0]
    with tempfile.TemporaryDirectory() as folder:
        data = folder + "/data"
        subprocess.run(["pg_basebackup", "-D", data, "-c", "fast", "-X", "fetch"], check=True)
        open(data + "/standby.signal", "w").close()
        control = ["pg_ctl", "-D", data, "-w", "-l", folder + "/log", "-m", "immediate"]
        subprocess.run([*control, "-o", "-p 5433", "start"], check=True, stdout=subprocess.DEVNULL)
        try:
            web.start("--connect", f"host={os.environ['PGHOST']} port=5433 dbname={web.database}")
            assert_no_action_buttons(web, open_page())
            web.stop()
        finally:
            subprocess.run([*control, "stop"], check=True, stdout=subprocess.DEVNULL)


def test_missing_extension_is_reported_until_it_is_installed(web, page):
    web.sql("DROP EXTENSION jobq CASCADE")
    page.sign_in(web.url, "ops")
    page.get(
        "alert", f"The database {web.database} does not have jobq installed. Run CREATE EXTENSION"
    )
    web.sql("CREATE EXTENSION jobq")
    web.queue("mail")
    page.get("row", "mail")


def test_paused_queue_shows_who_paused_it_and_why(web, open_page):
    """The pause reason appears on both the queue screen and the overview."""
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail')")
    page = open_page(screen="queue/mail")
    page.click("Pause")
    page.fill("Reason", "provider is down")
    page.click("Pause", page.get("dialog"))
    page.get("button", "Resume mail")
    page.wait_for_text("Paused by ops: “provider is down”")
    page.click("Overview")
    page.get("row", "provider is down")


def test_delete_all_spares_jobs_that_arrive_during_the_confirmation(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 2500)")
    page = open_page(screen="queue/mail/ready")
    page.click("Delete all")
    page.get("heading", "Delete 2,500 jobs?")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 10)")
    page.click("Delete 2,500 jobs", page.get("dialog"))
    page.wait_for_text("Deleted 2,500 jobs.")
    assert web.sql("SELECT ready FROM jobq.queues") == [(10,)]


class Proxy(BaseHTTPRequestHandler):
    """A reverse proxy that serves jobq-web under /ops/jobs/, like nginx's proxy_pass."""

    port = 0

    def do_GET(self):
        client = http.client.HTTPConnection("127.0.0.1", self.port)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {**self.headers, "X-Forwarded-For": "192.0.2.7, 10.1.2.3"}
        client.request(self.command, self.path.removeprefix("/ops/jobs"), body, headers)
        reply = client.getresponse()
        text = reply.read()
        self.send_response(reply.status)
        for name, value in reply.getheaders():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)
        client.close()

    do_POST = do_GET

    def log_message(self, *_):
        pass


def test_dashboard_works_behind_a_reverse_proxy_with_a_path_prefix(web, page):
    """Also checks that the audit log records the browser's address rather than the proxy's."""
    web.queue("mail")
    web.start("--proxy")
    Proxy.port = web.port
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        web.url = f"http://127.0.0.1:{server.server_port}/ops/jobs/"
        page.sign_in(web.url, "ops")
        page.click("Pause", page.get("row", "mail"))
        page.get("button", "Resume mail")
        page.driver.refresh()
        page.get("button", "Resume mail")
        assert "role=ops address=10.1.2.3 function=pause_queue status=200" in web.log()
        page.driver.get("about:blank")
        server.shutdown()


def test_sign_in_link_works_once_and_is_not_logged(web, page):
    """The link signs in as the --connect user, and by default is only printed to a terminal."""
    web.queue("mail")
    connect = f"host={os.environ['PGHOST']} dbname={web.database} user=ops password=secret"
    web.start("--connect", connect)
    assert "#link/" not in web.log()
    program = [*web.process.args]
    web.stop()
    ours, theirs = pty.openpty()
    with subprocess.Popen(program, stdout=subprocess.DEVNULL, stderr=theirs) as process:
        os.close(theirs)
        output = ""
        while not (link := re.search(r"http\S+#link/\w{64}\b", output)):
            output += os.read(ours, 4096).decode()
        page.open(link[0])
        page.click("Pause", page.get("row", "mail"))
        page.get("button", "Resume mail")
        page.get("button", "ops")
        assert "#link/" not in page.driver.current_url
        page.clear_cookies()
        page.open("about:blank")
        page.open(link[0])
        page.wait_for_text("This link has expired or has already been used")
        page.open(link[0][:-64])
        page.wait_for_text("This link is incomplete.")
        page.get("button", "Sign in")
        process.terminate()
    os.close(ours)
    # With --print-link, stdout contains only the link, so that scripts can read it.
    with subprocess.Popen([*program, "--print-link"], stdout=subprocess.PIPE, text=True) as process:
        secret = re.fullmatch(r"http\S+#link/(\w{64})\n", process.stdout.readline())[1]
        replies = [
            web.request("/api/sign-in-by-link", secret, {"Jobq-Token": "none"}) for _ in "12"
        ]
        process.terminate()
    assert [status for status, _, _ in replies] == [200, 401], replies


class DisconnectingProxy(Proxy):
    """A keep-alive proxy that drops the connection before the first run_schedule response."""

    protocol_version = "HTTP/1.1"
    changes = 0

    def do_POST(self):
        with contextlib.suppress(BrokenPipeError):
            self.do_GET()

    def send_response(self, *arguments):
        if "run_schedule" in self.path:
            DisconnectingProxy.changes += 1
            if DisconnectingProxy.changes == 1:
                self.connection.shutdown(socket.SHUT_RDWR)
        super().send_response(*arguments)


def test_change_resent_by_the_browser_is_applied_once(web, page):
    """Browsers resend a request when the connection drops. The duplicate must have no effect."""
    web.queue("mail")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'mail')")
    web.start("--proxy")
    Proxy.port = web.port
    with ThreadingHTTPServer(("127.0.0.1", 0), DisconnectingProxy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        web.url = f"http://127.0.0.1:{server.server_port}/ops/jobs/"
        page.sign_in(web.url, "ops")
        page.show(web.url, "schedules")
        page.confirm("Run now")
        page.wait_for_text("The change may or may not have been applied.")
        assert DisconnectingProxy.changes == 2
        assert web.sql("SELECT ready FROM jobq.queues") == [(1,)]
        page.driver.get("about:blank")
        server.shutdown()


def test_signing_out_closes_the_database_connection(web, page):
    page.sign_in(web.url, "ops")
    page.click("ops")
    page.select_option("Time zone", "UTC")
    page.click("Sign out")
    page.get("button", "Sign in")
    page.wait_until_gone("button", "ops")
    assert until(
        lambda: (
            web.sql(
                "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'jobq-web%%'"
                " AND datname = current_database()"
            )
            == [(0,)]
        ),
        "the connection is still open",
    )


def test_job_can_be_enqueued_and_rerun(web, open_page):
    web.queue("mail", enqueue=None)
    page = open_page(screen="queue/mail")
    page.click("Enqueue")
    page.get("alert", "You need the enqueue privilege on mail")
    web.sql("SELECT jobq.grant_queue('mail', 'ops', '{enqueue}')")
    page.wait_until_gone("disabled", "Enqueue")
    page.click("Enqueue")
    page.fill("Name selects", "welcome")
    page.fill("Payload JSON", '{"id": 12345678901234567890}')
    page.fill("Delay", "soon")
    page.click("Enqueue", page.get("dialog"))
    page.get("alert", "invalid input syntax for type interval")
    page.fill("Delay", "1 hour")
    page.click("Enqueue", page.get("dialog"))
    page.get("heading", "mail / welcome")
    page.confirm("Run now")
    page.wait_for_text("The job is now ready to run.")
    web.sql("SELECT jobq.complete(job_id, token, '\"sent\"') FROM jobq.dequeue('mail')")
    page.wait_for_text('"sent"')
    page.confirm("Run again")
    page.wait_for_text("No attempts are recorded yet.")
    jobs = web.sql("SELECT state, name, payload ->> 'id' FROM jobq.jobs ORDER BY job_id")
    assert jobs == [(state, "welcome", "12345678901234567890") for state in ("completed", "ready")]
    assert "12345678901234567890" not in web.log()


def load_sample_history(web, minutes):
    """Loads the sample data from scene.sql, and returns the sample workflow's job ID."""
    web.set_for_database("jobq.test", "on")
    web.sql(Path(__file__).with_name("scene.sql").read_text())
    web.sql("CALL play('{%s}')" % ",".join(map(str, minutes)))
    return web.sql("TABLE cast_list")[0][0]


SAMPLE_MINUTES = 40, 30, 23, 20, 16, 15, 13, 9, 7, 6, 5, 0


def test_common_on_call_questions_are_answered_within_two_clicks(web, open_page):
    workflow = load_sample_history(web, SAMPLE_MINUTES)
    page = open_page()
    # Which kind of job became slow, and when?
    assert "since" in page.get("row", "translate_page in llm slowed down").text
    row = page.get("row", "slower since")
    assert re.match(r"translate_page\s+slower since.*llm", row.text, re.S), row.text
    assert "mail" in page.get("row", "send_receipt").text
    # How long has a dead job been blocking its group?
    assert re.search(r"blocked 2\d min", page.get("row", "Group blocked").text), page.text()
    # Which tenant is flooding the queue?
    page.click("Open llm")
    until(
        lambda: re.search(r"Busiest groups\s+counted [1-9]\d* s ago", page.text()),
        "the age of the group counts is not shown",
    )
    page.get("row", "slower since")
    # acme's share of the eight active jobs depends on how many other tenants had jobs waiting.
    page.get("row", "acme")
    assert re.search(r"acme\s+(2 / 3|3 / 3 at limit)", page.text()), page.text()
    # Are my workers up?
    page.click("Workers")
    page.wait_for_text("of 11 workers")
    assert "hooks-1" in page.get("row", "Silent").text
    assert re.search(r"0\s*/ 8.*4.18.0", page.get("row", "llm-2").text, re.S), page.text()
    # Did last night's scheduled job succeed?
    page.click("Schedules")
    assert "Completed" in page.get("row", "digest").text
    row = page.get("row", "nightly-invoices")
    assert re.search("Dead.*the period is closed", row.text, re.S), row.text
    page.get("img", "Completed, Completed, Completed, Dead", row)
    # Where is this workflow stuck, and how do I unblock it?
    page.show(web.url, "queue/documents/suspended")
    row = page.get("row", "handbook-2026")
    assert re.search(r"\d\+? jobs\s+\d+ min ago", row.text), row.text
    page.fill("Search", "document-7912\n")
    page.click("document-7912")
    page.wait_for_text("Unless the dead children are retried first")
    page.get("row", "budget_approved")
    page.set_viewport(390, "light")
    assert not page.overlap(".axis text")
    page.set_viewport(1360, "light")
    page.wait_for_text("in attempts 1 and 2")
    page.wait_for_text("12 pages have no text layer")
    page.click("Retry 4 dead jobs")
    page.wait_for_text("Requeued 4 jobs.")
    assert web.sql("SELECT dead FROM jobq.batch(%s)", workflow) == [(0,)]
    # The timeline is still available after the job has finished.
    page.confirm("Cancel job")
    page.get("button", "Run again")
    page.get("row", "signal received at")
    page.get("row", "extract_text")
    # With --no-payloads, all worker output is hidden too.
    web.start("--no-payloads")
    page = open_page()
    for screen in "overview", f"job/{workflow}", "queue/billing/dead", "dead", "schedules":
        page.show(web.url, screen)
        assert not re.search("Timeout|Error:|text layer|handbook|bytes", page.text()), page.text()


def inject_six_faults(web):
    web.set_for_database("jobq.test", "on")
    for queue in "billing", "orders", "mail", "cleanup":
        web.queue(queue, ", max_attempts => 1")
    web.queue("video", ", concurrency => 4, lease => '20 min'")
    web.queue("reports", ", lease => '30 days'")
    for statement in (
        "SELECT jobq.schedule('nightly', '30 2 29 2 *', 'billing'), jobq.run_schedule('nightly')",
        "SELECT jobq.fail(job_id, token, 'disk full') FROM jobq.dequeue('billing')",
        "SELECT jobq.enqueue('reports'), jobq.enqueue('mail'), jobq.pause_queue('mail')",
        "SELECT FROM jobq.dequeue('reports', worker => 'reports-1')",
        "SELECT jobq.test_clock('6 h')",
        "SELECT jobq.enqueue('orders', group_key => 'ann') FROM generate_series(1, 3)",
        "SELECT jobq.fail(job_id, token, 'no stock') FROM jobq.dequeue('orders')",
        "CREATE FUNCTION clean(jsonb) RETURNS void LANGUAGE sql AS ''",
        "SELECT jobq.set_handler('cleanup', 'clean')",
        "DROP FUNCTION clean",
        "SELECT jobq.enqueue('video') FROM generate_series(1, 9)",
        "SELECT FROM jobq.dequeue('video', 4, worker => 'video-1')",
        "SELECT jobq.test_clock('6 h 9 min')",
    ):
        web.sql(statement)


def test_six_simultaneous_faults_can_be_handled_from_the_overview(web, open_page):
    """The broken handler must be fixed in SQL, so the dashboard explains how and offers a pause."""
    inject_six_faults(web)
    page = open_page()

    def repair(problem, words, press):
        press(words, page.get("row", problem))
        page.move_focus_away()
        page.wait_until_gone("row", problem)

    repair("video-1 stopped responding with 4 jobs", "Requeue 4 jobs", page.confirm)
    repair("ann in orders is blocked", "Retry 1 job", page.click)
    repair("schedule nightly did not complete", "Retry 1 job", page.click)
    repair("reports appears hung", "Requeue", page.confirm)
    repair("Queue mail is paused", "Resume mail", page.click)
    row = page.get("row", "A handler for cleanup cannot run")
    assert "set_handler" in row.text, row.text
    page.confirm("Pause cleanup", row)
    page.wait_for_text("cleanup is paused.")
    counts = "SELECT sum(ready), sum(active + dead), array_agg(queue) FILTER (WHERE paused)"
    until(
        lambda: web.sql(f"{counts} FROM jobq.queues") == [(15, 0, ["cleanup"])],
        "some jobs are still stuck",
    )


def each_screen(web, page, minutes):
    """Visits each screen in turn, yielding its name."""
    page.open(web.url)
    page.get("button", "Sign in")
    yield "sign-in"
    web.set_for_database("jobq.test", "on")  # so that the session uses the test clock
    web.queue("new")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.drain_worker, jobq.undrain_worker TO ops")
    page.sign_in(web.url, "ops")
    page.show(web.url, "queue/new")
    yield "empty"
    page.open("about:blank")
    web.sql("SELECT jobq.drop_queue('new')")
    workflow = load_sample_history(web, minutes)
    web.sql("SELECT jobq.report_worker('mail-7d9f8b6c5-x2k4q-4172-9f3a', '{mail}')")
    names = "overview", "workers", "dead", "groups", "schedules", "events", "failures"
    screens = {name: name for name in names} | {
        "active": "queue/llm/active",
        "queue": "queue/llm/dead",
        "job": f"job/{workflow}",
        "schedule": "schedules/nightly-invoices",
        "search": "search/doc",
        "payloads": "search/7912",
    }
    for name, screen in screens.items():
        page.show(web.url, screen)
        yield name
    page.show(web.url, "queue/reports")
    page.click("Enqueue")
    page.get("dialog")
    yield "dialog"
    page.click("Cancel", page.get("dialog"))
    web.stop()
    page.get("alert", "jobq-web is not responding.")
    yield "no-answer"


def test_every_screen_passes_accessibility_checks(web, page):
    """Runs axe-core in light and dark mode, and checks that nothing overflows or is clipped."""
    found = []
    for name in each_screen(web, page, SAMPLE_MINUTES):
        for width, color_scheme in (390, "dark"), (1280, "light"):
            page.set_viewport(width, color_scheme)
            found += [
                [name, color_scheme, *violation] for violation in page.accessibility_violations()
            ]
            if page.horizontal_overflow() > 0:
                found.append([f"{name} is {page.horizontal_overflow()} pixels too wide"])
        found += [
            [f"{name}: {table} is clipped by {n} pixels"] for table, n in page.clipped_tables()
        ]
    assert not found, "\n".join(str(line) for violation in found for line in violation)


@pytest.mark.skipif(not os.environ.get("PICTURES"), reason="PICTURES is not set")
def test_take_pictures_of_every_screen(web, page):
    """Not a real test. Saves screenshots of every screen for manual review."""
    for name in each_screen(web, page, range(59, -1, -1)):
        take_pictures(page, os.environ["PICTURES"], name)
