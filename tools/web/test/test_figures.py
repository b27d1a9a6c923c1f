"""Checks the dashboard's numbers against simulated incidents with known counts and times."""

import json
import re
from datetime import datetime, timedelta, timezone

from helpers import restart_server
from pictures import maybe_take_pictures

TASK = "myapp.accounting.billing.recurring.tasks.send_invoice"


class SimulatedNight:
    """Runs jobs on the test clock, at times given in minutes after the next midnight."""

    def __init__(self, web, settings=""):
        self.web = web
        today = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0, microsecond=0)
        self.midnight = today + timedelta(days=1)
        web.set_for_database("jobq.test", "on")
        web.queue("main", ", max_attempts => 1, lease => '1 day'" + settings)

    def at(self, minute):
        self.web.set_clock(self.midnight + timedelta(minutes=minute))

    def run(self, minute, name, jobs=1, seconds=1, error=None, size=1):
        sql = self.web.sql
        self.at(minute)
        sql("SELECT FROM jobq.enqueue_many('main', %s, %s)", json.dumps(["x" * size] * jobs), name)
        sql("CREATE TEMP TABLE claimed (job_id bigint, token bigint)")
        for _ in range(0, jobs, 1000):
            sql("INSERT INTO claimed SELECT job_id, token FROM jobq.dequeue('main', 1000)")
        self.at(minute + seconds / 60)
        if error:
            sql("SELECT jobq.fail(job_id, token, %s) FROM claimed", error)
        else:
            sql("SELECT jobq.complete_many(array_agg(job_id), array_agg(token)) FROM claimed")
        sql("DROP TABLE claimed")

    def report(self, minute, version):
        self.at(minute)
        self.web.sql("SELECT jobq.report_worker('w', '{*}', version => %s)", version)

    def open(self, open_page):
        page = open_page()
        page.click("48 hours")
        page.wait_for_text("the last 48 hours up to")
        return page


def cells(page, name):
    """Returns the Completed, Failed attempts and Dead cells from a job name's row."""
    table = page.driver.find_element("css selector", "table[aria-label='Job names']")
    row = page.get("row", name, table)
    return [cell.text for cell in row.find_elements("css selector", ".num")[:3]]


def test_overview_reports_outages_and_deploys_accurately(web, open_page):
    night = SimulatedNight(web, ", keep_completed => '7 days'")
    web.queue("other")
    for minute in range(0, 600, 10):
        night.report(minute, "v1.4.0" if minute < 430 else "v1.5.0")
        night.run(minute, TASK, 20, seconds=1 if minute < 430 else 9)
        if minute in (180, 220):
            night.run(minute + 1, "sync", 161, error="HTTP 503")
        if minute in (300, 320):
            night.run(minute + 1, "render", 2600, error="out of memory")
        if minute == 120:
            night.run(minute + 1, "nightly")
    page = night.open(open_page)
    row = page.get("row", "322 jobs in main failed permanently").text
    assert re.search(r"HTTP 503.*failed at 03:41.*since 03:01", row, re.S), row
    assert re.search(r"since 05:01", page.get("row", "5,000+ jobs in main failed permanently").text)
    # The first slow job starts on the minute, and the range's end is rounded up.
    assert re.search(r"since 07:00–07:1[01]", page.get("row", "slowed down").text)
    assert cells(page, "nightly")[0] == "1"
    assert cells(page, TASK)[0] == "1,200"
    assert cells(page, "render") == ["0", "2,500+", "2,500+"]
    page.wait_for_text("Some names may be missing")
    # The version reached two queues, but each of the three charts should show a single deploy.
    assert re.findall(r"(v[\d.]+) at (\d\d:\d\d)", page.text()) == [("v1.5.0", "07:10")] * 3
    for width in 1360, 390:
        page.set_viewport(width, "light")
        label = page.get("button", "Retry all with this error").find_element("tag name", "span")
        assert page.in_view(label) and page.horizontal_overflow() == 0
        assert all(map(page.in_view, page.driver.find_elements("css selector", ".scroll")))
        name = page.get("link", TASK)
        text = name.find_element("tag name", "bdi")
        assert text.rect["x"] + text.rect["width"] <= name.rect["x"] + name.rect["width"] + 1
    assert page.accessibility_violations() == []
    maybe_take_pictures(page, "incidents")
    page.show(web.url, "dead/queue%3Dother")
    page.wait_for_text("0 jobs, by error")


def test_sampled_counts_are_marked_as_estimates(web, open_page):
    night = SimulatedNight(web, ", keep_completed => '7 days'")
    for i in range(10):
        night.run(i, "frequent", 803, size=1500)
        night.run(i + 0.5, f"rare{i}")
    page = night.open(open_page)
    assert re.fullmatch(r"about (7,9|8,0|8,1)00", cells(page, "frequent")[0])
    assert {cells(page, name)[0] for name in re.findall(r"rare\d", page.text())} == {"1+"}


def test_counts_beyond_the_retention_period_are_lower_bounds(web, open_page):
    night = SimulatedNight(web, ", keep_completed => '1 hour'")
    night.run(120, "sync", 3)
    night.run(121, "sync", error="no")
    page = night.open(open_page)
    assert cells(page, "sync") == ["3+", "1+", "1"]
    page.wait_for_text("Jobs in main are not retained for the whole period.")


def test_workers_reconnecting_after_a_restart_do_not_count_as_deploys(web):
    night = SimulatedNight(web)
    night.report(0, "v1")
    restart_server()
    web.reconnect()
    for minute, version in (10, "v2"), (10.5, "v1"), (20, "v3"):
        night.report(minute, version)
    _, reply = web.call("flow", {}, web.sign_in("ops"))
    assert [deploy["version"] for deploy in reply["rows"][0]["deploys"]] == ["v3"]


def test_names_that_resemble_message_text_are_not_misparsed(web, open_page):
    """Keys and pause reasons that mimic message text are shown intact and don't leak errors."""
    web.queue("main", ", max_attempts => 1")
    web.queue("paused")
    web.sql("SELECT jobq.enqueue('main', group_key => 'a. Last error: b') FROM (VALUES (1), (2)) v")
    web.sql("SELECT jobq.fail(job_id, token, 'private') FROM jobq.dequeue('main')")
    web.sql("SELECT jobq.enqueue('paused'), jobq.pause_queue('paused', 'a | b. 5 jobs wait')")
    web.start("--no-payloads")
    open_page().wait_for_text("Paused by postgres: “a | b. 5 jobs wait”")
    for name in "explain_queue", "problems":
        reply = str(web.call(name, {"queue": "main"}, web.sign_in("ops")))
        assert "group_blocked" in reply and "private" not in reply, reply
    assert 'Group "a. Last error: b" is blocked' in reply


def test_group_limits_are_shown_on_the_queue_page(web, open_page):
    web.queue(
        "main", ", group_concurrency => 3, group_rate_limit => 5, group_rate_interval => '1 min'"
    )
    page = open_page(screen="queue/main")
    page.wait_for_text("5 cost units/min per group")
    page.wait_for_text("Up to 3 per group")
    web.sql("SELECT jobq.alter_queue('main', rate_limit => 20, rate_interval => '1 s')")
    page.wait_for_text("Also 5 cost units/min per group")
    maybe_take_pictures(page, "crowded-queue")


def test_timeline_does_not_misreport_snoozes_parallel_steps_or_cancellations(web, open_page):
    web.set_for_database("jobq.test", "on")
    web.queue("main", ", lease => '1 day'")
    [(job,)] = web.sql("SELECT jobq.enqueue('main')")
    web.sql("SELECT jobq.release(job_id, token, '1 hour') FROM jobq.dequeue('main')")
    page = open_page(screen=f"job/{job}")
    page.wait_for_text("A worker snoozed or released it")
    assert "not started" not in page.text()

    web.sql("SELECT jobq.run_now(ARRAY[%s::bigint])", job)
    [(token,)] = web.sql("SELECT token FROM jobq.dequeue('main')")
    for minutes, step in (2, "fetch"), (2, "resize"), (5, "upload"):
        web.sql("SELECT jobq.test_clock(make_interval(mins => %s))", minutes)
        web.sql("SELECT jobq.step(%s, %s, %s)", job, token, step)
    web.sql("""UPDATE jobq_internal.step
               SET at = (SELECT at + '1 us' FROM jobq_internal.step WHERE name = 'fetch')
               WHERE name = 'resize'""")
    web.sql("SELECT jobq.cancel(%s), jobq.fail(%s, %s, 'cancelled')", job, job, token)
    page.get("heading", "Cancellation message")
    assert "unknown" in page.get("row", "resize").text
    assert re.search(r"\+[23] min", page.get("row", "upload").text)
    assert "failed" not in page.text()
    maybe_take_pictures(page, "cancelled-job")


def test_installing_jobq_is_not_mistaken_for_a_restart(web):
    web.sql("DROP EXTENSION jobq")
    web.sql("CREATE EXTENSION jobq; SELECT jobq.create_queue('main')")
    _, reply = web.call("queues", {}, web.sign_in("watcher"))
    assert [q["reset_at"] for q in reply["rows"]] == [None]


def test_a_stuck_schedule_shows_how_many_runs_it_skipped(web, open_page):
    web.queue("main")
    web.sql("SELECT jobq.schedule('sync', 'every 1 second', 'main', overlap => 'skip')")
    problem = open_page().get("row", "Schedule sync has skipped several runs")
    assert re.search(r"skipped its last \d+ runs", problem.text)
