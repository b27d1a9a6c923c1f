"""Tests that the screens stay truthful while a backlog, a limit or a feed is changing."""

from datetime import timedelta

from browser import until
from helpers import add_dead_jobs
from pictures import maybe_take_pictures

LONG_NAMES = [f"notifications.transactional.{region}" for region in ("eu-west-1", "us-east-1")]


def run_jobs(web, jobs, queue="mail"):
    web.sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue(%s, %s)", queue, jobs)


def go_to_second(web, minutes_ahead, second):
    [(start,)] = web.sql("SELECT date_trunc('minute', jobq.clock())")
    web.set_clock(start + timedelta(minutes=minutes_ahead, seconds=second))


def test_trend_follows_the_backlog_that_is_shown(web, open_page):
    def change_backlog(jobs):
        if jobs > 0:
            web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, %s)", jobs)
        else:
            run_jobs(web, -jobs)
        [(ready,)] = web.sql("SELECT ready FROM jobq.queues")
        page.wait_for_text(f"{ready} ready,")
        return page.text()

    web.set_for_database("jobq.test", "on")
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail')")
    go_to_second(web, 3, 1)
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 799)")
    page = open_page(screen="queue/mail")
    until(lambda: "Growing by about" in change_backlog(2), "a growing backlog has no trend")
    assert "Growing" not in change_backlog(-155)

    go_to_second(web, 1, 25)
    until(lambda: "Empty in about" in change_backlog(-10), "a shrinking backlog has no estimate")

    web.sql("SELECT jobq.report_worker('old', '{mail}'), jobq.drain_worker('old')")
    page.wait_for_text("has been drained")
    assert "Empty in" not in page.text()
    maybe_take_pictures(page, "drained")
    page.click("View workers")
    page.get("heading", "Workers")


def test_new_rate_limit_is_not_shown_as_exceeded(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.enqueue('mail') FROM generate_series(1, 300)")
    run_jobs(web, 260)
    web.sql("SELECT jobq.alter_queue('mail', rate_limit => 1, rate_interval => '5 min')")
    page = open_page(screen="queue/mail")
    page.wait_for_text("Each job costs 1 unit")
    run_jobs(web, 10)
    page.wait_for_text("At limit")
    maybe_take_pictures(page, "rate-limit")


def test_rows_that_arrive_out_of_sight_are_announced(web, open_page):
    def notice():
        script = "return document.querySelector('[data-unseen]')?.dataset.unseen"
        return page.driver.execute_script(script)

    web.queue("mail", ", events => '{dead}'")
    add_dead_jobs(web, 60, "old")
    page = open_page(screen="events")
    page.hover(page.get("cell", "old"))
    add_dead_jobs(web, 4, "recent")
    until(lambda: notice() == "4 new rows", "the new events are not announced")
    page.move_focus_away()
    until(lambda: notice() is None, "the notice stays")
    assert "recent" in page.driver.find_element("css selector", "[data-key=events] tbody tr").text


def test_batch_is_retried_in_one_go(web, open_page):
    web.queue("mail", ", max_attempts => 1")
    [(batch,)] = web.sql("SELECT jobq.open_batch('mail')")
    web.sql("SELECT jobq.enqueue('mail', batch => %s) FROM generate_series(1, 20)", batch)
    web.sql("SELECT jobq.close_batch(%s)", batch)
    web.sql("SELECT jobq.fail(job_id, token, 'too big') FROM jobq.dequeue('mail', 20)")
    add_dead_jobs(web, 200, "too big")
    page = open_page()
    page.wait_for_text("is waiting for 20 jobs, which are dead")
    assert page.get("link", str(batch)).get_attribute("href").endswith(f"#job/{batch}")
    maybe_take_pictures(page, "stuck-batch")
    page.click("Retry 20 jobs")
    page.wait_for_text("Requeued 20 jobs")


def test_long_queue_names_are_distinguishable_on_a_phone(web, open_page):
    for queue in LONG_NAMES:
        web.queue(queue)
        web.sql("SELECT jobq.enqueue(%s, name => 'send')", queue)
        run_jobs(web, 1, queue)
    page = open_page()
    page.wait_for_text("By job name")
    maybe_take_pictures(page, "long-names")
    page.set_viewport(390, "light")
    script = """return [...document.querySelectorAll('[data-key="Job names"] .narrow .name')]
        .map(name => name.scrollWidth <= name.clientWidth)"""
    until(lambda: page.driver.execute_script(script) == [True, True], "a queue name is cut off")
