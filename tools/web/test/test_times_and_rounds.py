"""Tests for time zones, rounds, and what lists and dialogs say about them."""

import re
from datetime import UTC, datetime

import pytest
from browser import until
from helpers import add_dead_jobs
from pictures import maybe_take_pictures

CLAIM = " FROM jobq.dequeue('mail', worker => 'a-worker-with-a-long-name', lease => '1 hour')"


@pytest.fixture
def job(web):
    web.queue("mail", enqueue="ops")
    return web.sql("SELECT jobq.enqueue('mail', '0')")[0][0]


@pytest.fixture
def in_new_york(page):
    page.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "America/New_York"})
    yield
    page.driver.execute_script("localStorage.clear()")
    page.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ""})


def test_reschedule_reads_a_time_in_the_zone_that_the_page_shows(web, page, job, in_new_york):
    page.open("about:blank")
    page.sign_in(web.url, "ops")
    for zone, typed, hour in [
        ("America/New_York", "2040-01-08 15:00", 20),
        ("UTC", "2040-01-08 15:00", 15),
        ("UTC", "2040-01-08 15:00 Asia/Tokyo", 6),
    ]:
        page.show(web.url, "events")
        page.click("ops")
        page.select_option("Time zone", zone)
        page.click("ops")
        page.show(web.url, f"job/{job}")
        page.click("Reschedule")
        dialog = page.get("dialog", f"in {zone}, unless")
        page.fill("Not before", typed)
        maybe_take_pictures(page, "reschedule")
        page.click("Save", dialog)
        page.wait_for_text("Job rescheduled.")
        expected = datetime(2040, 1, 8, hour, tzinfo=UTC)
        assert web.sql("SELECT run_at FROM jobq.jobs") == [(expected,)]


def test_stored_times_do_not_depend_on_the_session_zone(web):
    web.queue("mail")
    web.sql("SET timezone = 'Pacific/Auckland'")
    web.sql("SELECT jobq.schedule('leap', '30 2 29 2 *', 'mail'), jobq.run_schedule('leap')")
    stored = ""
    for finish in "fail(job_id, token, 'no', retry => false)", "complete(job_id, token)":
        web.sql("SELECT jobq.redrive('mail')")
        web.sql(f"SELECT jobq.step(job_id, token, 'a'), jobq.{finish}" + CLAIM)
        for table in "dead_letter", "history":
            stored += str(web.sql(f"SELECT t::text FROM jobq_internal.{table} t"))
        stored += str(web.sql("SELECT headers FROM jobq.jobs"))
    assert "scheduled_at" in stored and "jobq_origin" in stored
    assert set(re.findall(r"\dT[\d:.]+([-+][\d:]+)", stored)) == {"+00:00"}


def test_a_workflow_that_died_of_a_signal_can_run_again(web, open_page, job):
    web.sql("SELECT jobq.signal(%s, 'paid', '\"typo\"')", job)
    web.sql(
        f"SELECT jobq.fail(job_id, token, 'no', retry => false) {CLAIM},"
        " jobq.suspend(job_id, token, 'paid')"
    )
    page = open_page(screen=f"job/{job}")
    page.confirm("Run again")
    page.wait_for_text("Job requeued.")
    assert web.sql("SELECT * FROM jobq.signals") == []


def test_screens_say_that_earlier_rounds_are_not_kept(web, open_page, job):
    web.sql("SELECT jobq.fail(job_id, token, 'no', '0')" + CLAIM)
    web.sql("SELECT jobq.continue_as_new(job_id, token, '6', '1 day')" + CLAIM)
    for screen in "failures", "queue/mail", f"job/{job}":
        page = open_page(screen=screen)
        page.wait_for_text("earlier rounds are not kept")
        maybe_take_pictures(page, "rounds-" + screen.partition("/")[0])
    page.wait_for_text("No attempts are recorded for round 2 yet.")

    web.sql("SELECT jobq.run_now(ARRAY[%s::bigint])", job)
    web.sql("SELECT jobq.suspend(job_id, token, 'paid')" + CLAIM)
    web.sql("SELECT jobq.cancel(%s)", job)
    page.get("row", "no longer waiting")
    assert "waiting for this signal" not in page.text()
    maybe_take_pictures(page, "cancelled-workflow")
    page.click("Run again")
    page.get("dialog", "starts from the payload of round 2")
    maybe_take_pictures(page, "rerun-round")


def test_an_earlier_attempt_keeps_its_label(web, open_page, job):
    web.sql("SELECT jobq.fail(job_id, token, 'no', retry => false)" + CLAIM)
    web.sql("SELECT jobq.redrive('mail')")
    page = open_page(screen=f"job/{job}")
    page.set_viewport(1280, "light")
    assert page.in_view(page.get("row", "Earlier attempt").find_element("css selector", "b"))
    maybe_take_pictures(page, "earlier-attempt")


def test_schedules_show_their_own_zone_and_when_they_really_ran(web, open_page):
    web.queue("mail")
    zones = ["UTC+3", "gmt-11", "-0530", "+03:00", "Etc/GMT+3"]
    for n, zone in enumerate(zones):
        web.sql("SELECT jobq.schedule(%s, '30 2 29 2 *', 'mail', timezone => %s)", f"s{n}", zone)
    web.sql(
        "SELECT jobq.schedule('once', 'at ' || to_char(now() + '1 hour', 'YYYY-MM-DD HH24:MI'),"
        " 'mail'), jobq.pause_schedule('once')"
    )
    web.sql(
        "UPDATE jobq_internal.schedule"
        " SET cron = 'at ' || to_char(now() - interval '1 hour', 'YYYY-MM-DD HH24:MI')"
        " WHERE name = 'once'"
    )
    web.sql("DELETE FROM jobq_internal.schedule_run")
    page = open_page(screen="schedules")
    for zone in zones:
        page.get("row", f"-02-29 02:30:00 {zone}")
    page.click("Resume")
    page.wait_for_text("Its time has passed, so it runs now.")
    assert "min ago" not in page.get("row", "Ready").text
    maybe_take_pictures(page, "schedule-zones")


def test_an_overlapping_run_is_a_conflict(web):
    web.queue("mail")
    web.sql("SELECT jobq.schedule('leap', '30 2 29 2 *', 'mail', overlap => 'skip')")
    session = web.sign_in("ops")
    assert [web.call("run_schedule", {"name": "leap"}, session)[0] for _ in range(2)] == [200, 409]


def test_a_reader_is_not_told_to_run_a_stuck_job(web, open_page, job):
    web.sql("SELECT jobq.grant_queue('mail', 'reader', '{read}')")
    [(stuck,)] = web.sql("SELECT jobq.enqueue('mail', after => ARRAY[%s::bigint])", job)
    web.sql("SELECT jobq.cancel(%s)", job)
    page = open_page("reader", f"job/{stuck}")
    page.wait_for_text("Someone who manages mail can run this job anyway")
    maybe_take_pictures(page, "stuck-reader")


def test_a_selected_job_is_deselected_when_it_dies_again(web, open_page):
    web.queue("mail")
    add_dead_jobs(web, 1, "no")
    page = open_page(screen="queue/mail/dead")
    page.get("checkbox", "Select all").click()
    page.get("button", "Retry 1 job")
    with web.connection.transaction():
        web.sql("SELECT jobq.redrive('mail')")
        web.sql("SELECT jobq.fail(job_id, token, 'again', retry => false)" + CLAIM)
    page.wait_until_gone("button", "Retry 1 job")


def test_edit_limits_shows_and_restores_the_burst(web, open_page):
    web.queue("mail", ", rate_limit => 2, rate_burst => 50")
    page = open_page(screen="queue/mail")
    page.click("Edit limits")
    page.get("dialog", "also removes its burst of 50")
    page.fill("Jobs per interval", "")
    web.sql("SELECT jobq.alter_queue('mail', rate_burst => 40)")
    page.click("Save")
    page.wait_for_text("different rate burst: 40")
    maybe_take_pictures(page, "edit-limits")

    web.sql("SELECT jobq.alter_queue('mail', reset => '{rate_limit}')")
    page = open_page(screen="queue/mail")
    page.click("Edit limits")
    page.fill("Jobs per interval", "2")
    page.fill("Burst", "50")
    page.click("Save")
    until(lambda: web.sql("SELECT rate_burst FROM jobq.queues") == [(50,)], "no burst")


def test_member_lists_agree_with_the_batch_summary(web):
    web.queue("mail")
    [(batch,)] = web.sql("SELECT jobq.open_batch('mail')")
    counts = {"completed": 200, "dead": 100, "deleted": 101}
    web.sql("SELECT jobq.enqueue('mail', batch => %s) FROM generate_series(1, 401)", batch)
    web.sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail', 200)")
    web.sql("SELECT jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue('mail', 201)")
    web.sql(
        "SELECT jobq.delete_jobs(ARRAY("
        "SELECT job_id FROM jobq.dead_letters ORDER BY job_id DESC LIMIT 101))"
    )
    session = web.sign_in("ops")
    summary = web.call("children", {"job_id": batch}, session)[1]["rows"]
    for state, count in counts.items():
        assert sum(row["jobs"] for row in summary if row["state"] == state) == count
        pages = []
        while not pages or pages[-1][-1]["next"]:
            cursor = pages[-1][-1]["next"] if pages else None
            request = {"job_id": batch, "state": state, "start_after": cursor}
            pages.append(web.call("members", request, session)[1]["rows"])
            assert pages[-1], "Next leads to an empty page"
        assert sum(map(len, pages)) == count
