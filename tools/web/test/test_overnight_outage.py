"""Simulates a night with several incidents, and compares the screens with what really happened."""

import random
import re
from collections import Counter, namedtuple
from datetime import UTC, datetime, timedelta
from urllib.parse import quote, urlencode

from helpers import restart_server
from pictures import maybe_take_pictures
from selenium.webdriver.common.action_chains import ActionChains

REFUSED = "TypeError: fetch failed; caused by Error: connect ECONNREFUSED 10.0.3.7:443"
THROTTLED = "Error: HTTP 429 Too Many Requests"
INVALID = "Error: invoice has no address"
DISK_FULL = "Error: ENOSPC: no space left on device, write"
STEP = timedelta(minutes=5)

Failure = namedtuple("Failure", "job name error at died host")


class SimulatedNight:
    """Runs a queue from 22:00 to 09:30 on jobq's test clock, and records every failure.

    A service is down from 03:00 to 04:00, and one more job fails permanently with the same error at
    08:00. Email jobs are throttled at 05:00, but recover. A deploy at 07:10 triples their run time.
    From 08:30, every job fails on the host app-c, whose two workers restart at 09:00.
    """

    def __init__(self, web):
        self.web = web
        self.failures = []
        self.completed = Counter()
        today = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
        self.midnight = today + timedelta(days=2)
        web.set_for_database("jobq.test", "on")
        web.queue("default", ", max_attempts => 3, keep_completed => '3 days'")
        for minutes in range(-120, 571, 5):
            self.step(self.at(0, minutes))

    def at(self, hours, minutes=0):
        return self.midnight + timedelta(hours=hours, minutes=minutes)

    def set_clock(self, time):
        self.web.set_clock(time + timedelta(seconds=1))

    def report_workers(self, now):
        """Sends each worker's heartbeat, and returns their names."""
        pid = 900 if now >= self.at(9) else 300
        workers = ["app-a-41-7d12", "app-b-57-1865", f"app-c-{pid}-c203", f"app-c-{pid + 1}-0af4"]
        self.web.sql(
            """SELECT jobq.report_worker(w, '{default}', '{8}', 'Node.js 1.0.0', %s)
               FROM unnest(%s::text[]) w""",
            "v2" if now >= self.at(7, 10) else "v1",
            workers,
        )
        return workers

    def error_of(self, name, host, now):
        if host == "app-c" and self.at(8, 30) <= now < self.at(9, 30):
            return DISK_FULL
        if name in ("sync_crm", "render_pdf") and self.at(3) <= now < self.at(4):
            return REFUSED
        if name == "send_email" and now == self.at(5):
            return THROTTLED
        return {"bill": INVALID, "ping": REFUSED}.get(name)

    def step(self, now):
        sql = self.web.sql
        deployed = now >= self.at(7, 10)
        rare = {self.at(2): "nightly_usage", self.at(3, 20): "bill", self.at(8): "ping"}
        names = ["sync_crm"] * 20 + ["render_pdf"] * 12 + ["send_email"] * 30
        names += [rare[now]] if now in rare else []
        random.Random(0).shuffle(names)
        self.set_clock(now)
        workers = self.report_workers(now)
        sql("SELECT jobq.enqueue('default', name => n) FROM unnest(%s::text[]) n", names)
        ready = len(names) + sum(not f.died for f in self.between(now - STEP, now))
        jobs = sql(
            """SELECT job_id, token, name, left(w, 5)
               FROM unnest(%s::text[]) w,
                   jobq.dequeue('default', %s, lease => '1 hour', worker => w)""",
            workers,
            ready // len(workers) + 1,
        )
        succeeded = []
        for job, token, name, host in jobs:
            if error := self.error_of(name, host, now):
                [(status,)] = sql("SELECT jobq.fail(%s, %s, %s, '0')", job, token, error)
                self.failures.append(Failure(job, name, error, now, status == "dead", host))
            else:
                self.completed[name] += 1
                succeeded.append((job, token, 60 if deployed and name == "send_email" else 20))
        for run_time in 20, 60:
            self.set_clock(now + timedelta(seconds=run_time))
            ids, tokens = ([job[i] for job in succeeded if job[2] == run_time] for i in (0, 1))
            sql("SELECT jobq.complete_many(%s::bigint[], %s::bigint[])", ids, tokens)

    def between(self, since, until):
        return [f for f in self.failures if since <= f.at < until]

    def dead(self):
        return {f.job for f in self.failures if f.died}

    def groups(self, since, until):
        """Returns the rows that the Failures screen should show for a period."""
        rows = set()
        for error, name in {(f.error, f.name) for f in self.between(since, until)}:
            group = [f for f in self.between(since, until) if (f.error, f.name) == (error, name)]
            jobs = {f.job for f in group}
            counts = len(group), len(jobs), len(jobs - self.dead()), 0, len(jobs & self.dead())
            [(host, attempts)] = Counter(f.host for f in group).most_common(1)
            worker = host if attempts >= 0.75 * len(group) else "various"
            rows.add(
                (error, name, worker, *counts, f"{group[0].at:%H:%M}", f"{group[-1].at:%H:%M}")
            )
        return rows


def table_rows(page, label):
    return page.driver.execute_script(
        """return [...document.querySelectorAll(`table[aria-label="${arguments[0]}"] tbody tr`)]
            .map(row => [...row.cells].map(cell => cell.innerText.trim()))""",
        label,
    )


def parse_exact_count(figure):
    """Parses a count. Raises ValueError if it is marked as inexact."""
    return 0 if figure == "\N{EN DASH}" else int(figure.split()[0].replace(",", ""))


def check_overview(page, night):
    deaths = [f for f in night.failures if f.died and f.error == REFUSED]
    problem = page.get("row", REFUSED).text
    assert f"{len(deaths)} jobs in default failed permanently" in problem, problem
    assert f"since {deaths[0].at:%H:%M}" in problem, problem

    assert f"{deaths[0].at:%H:%M}: first dead job" in page.get("img", "Throughput").accessible_name

    failed = Counter(f.name for f in night.failures)
    dead = Counter(f.name for f in night.failures if f.died)
    shown = {
        row[0].split()[0]: [*map(parse_exact_count, row[1:4])]
        for row in table_rows(page, "Job names")
    }
    assert shown == {n: [night.completed[n], failed[n], dead[n]] for n in night.completed | failed}

    [slowdown] = page.find_all("row", "slowed down")
    earliest, latest = re.findall(r"\d\d:\d\d", slowdown.text)
    assert "send_email" in slowdown.text and "07:00" <= earliest <= "07:10" <= latest <= "07:20"


def check_failures_screen(page, night, since, until):
    failures = night.between(since, until)
    page.wait_for_text(
        f"{len(failures):,} failed attempts across {len({f.job for f in failures}):,} jobs"
    )
    shown = {
        (
            error,
            name.split()[0],
            worker.split()[0],
            *map(parse_exact_count, counts),
            first[-8:-3],
            last[-8:-3],
        )
        for error, name, worker, *counts, first, last, _ in table_rows(
            page, "Failures by error and job name"
        )
    }
    assert shown == night.groups(since, until), shown ^ night.groups(since, until)


def select_on_chart(page, heading, start, end=None):
    """Clicks a chart at time `start`, or drags from `start` to `end`."""
    chart = page.get("img", heading)
    times = page.driver.execute_script(
        "arguments[0].scrollIntoView({block: 'center'}); return arguments[0].chart.times", chart
    )
    # A refresh can replace the plot at any time, so position the mouse relative to its container.
    plot, container = page.driver.execute_script(
        """return [arguments[0].querySelector('.u-over'), arguments[0]]
            .map(element => element.getBoundingClientRect().toJSON())""",
        chart,
    )
    seconds = len(times) * (times[1] - times[0])

    def offset(time):
        x = plot["x"] + (time.timestamp() - times[0]) / seconds * plot["width"]
        return round(x - container["x"] - container["width"] / 2)

    mouse = ActionChains(page.driver, duration=0)
    mouse.move_to_element_with_offset(chart, offset(start), 0).click_and_hold()
    mouse.move_to_element_with_offset(chart, offset(end or start), 0).release().perform()


def check_layout(page, name):
    for width, color_scheme in (390, "dark"), (1360, "light"):
        page.set_viewport(width, color_scheme)
        assert (page.accessibility_violations(), page.horizontal_overflow()) == ([], 0)
    maybe_take_pictures(page, name)


def check_bad_host(web, page, night):
    """Drains the host in four clicks through Failures, and then in three through Workers."""

    def heartbeat():
        night.set_clock(night.at(9, 32))
        return night.report_workers(night.at(9, 32))[2:]

    def draining():
        rows = web.sql("SELECT worker FROM jobq_internal.draining_worker ORDER BY 1")
        return [worker for (worker,) in rows]

    bad_workers = heartbeat()
    page.show(web.url, "overview")
    page.click("Failures")
    page.click("app-c", page.get("row", DISK_FULL))
    page.wait_for_text(f"{sum(f.host == 'app-c' for f in night.failures):,} failed attempts")
    page.confirm("Drain app-c")
    page.wait_for_text("It has 2 workers draining.")
    assert draining() == bad_workers
    check_layout(page, "night-host")
    heartbeat()
    page.click("Resume app-c")
    page.wait_for_text("app-c is accepting jobs again.")
    assert draining() == []

    # The other hosts completed the jobs that failed, and must not be blamed for them.
    heartbeat()
    page.show(web.url, "overview")
    page.click("Workers")
    page.wait_for_text("Jobs fail far more often on app-c.")
    assert "compared with 0% elsewhere" in page.text()
    failed = {row[0]: parse_exact_count(row[6]) for row in table_rows(page, "Workers")}
    assert {worker[:5] for worker, n in failed.items() if n > 0} == {"app-c"}
    assert sum(failed.values()) == len(night.between(night.at(8, 32), night.at(10)))
    check_layout(page, "night-workers")
    heartbeat()
    page.confirm("Drain app-c")
    page.wait_for_text("app-c is no longer accepting new jobs.")
    assert draining() == bad_workers


def check_restart(web, open_page, night):
    """Restarts the server, which also resets the test clock."""
    assert "restart" not in open_page().text()
    restart_server()
    web.reconnect()
    [(restarted,)] = web.sql("SELECT totals_reset_at FROM jobq.queues")
    for screen in "workers", "events", "queue/default", "overview":
        page = open_page(screen=screen)
        page.wait_for_text(f"PostgreSQL restarted at {restarted:%H:%M:%S}.")
        maybe_take_pictures(page, f"night-restart-{screen.split('/')[0]}")

    # Failures are stored in tables, so they survive.
    period = {"since": restarted - timedelta(hours=1), "until": night.at(10)}
    query = urlencode({key: time.isoformat() for key, time in period.items()})
    page.show(web.url, f"failures/{quote(query)}")
    page.wait_for_text(f"{len(night.failures):,} failed attempts")
    assert f"{restarted:%H:%M}: server restart" in page.get("img", "Failed").accessible_name
    maybe_take_pictures(page, "night-restart-failures")


def test_a_night_of_incidents_can_be_investigated_and_fixed(web, open_page):
    night = SimulatedNight(web)
    at = night.at
    outage = {f.job for f in night.between(at(3), at(4)) if f.error == REFUSED}

    web.sql("GRANT EXECUTE ON FUNCTION jobq.drain_worker, jobq.undrain_worker TO ops")
    page = open_page(screen="failures")
    check_failures_screen(page, night, at(-2), at(10))
    assert re.search(r"v2\s+at\s+(\S+ )?07:10", page.text()) and "v1" not in page.text()
    assert not re.search("retained|partial", page.text())
    check_layout(page, "night-failures")
    select_on_chart(page, "Failed attempts", at(4, 37), at(5, 22))
    check_failures_screen(page, night, at(4, 30), at(5, 30))
    assert not page.find_all("button", "Retry", page.get("row", THROTTLED))

    # Starting from the overview, it should take five clicks to find the outage and retry its jobs.
    page.show(web.url, "overview")
    page.click("48 hours")
    page.wait_for_text("Deployed")
    check_overview(page, night)
    maybe_take_pictures(page, "night-overview")
    select_on_chart(page, "Throughput", at(3, 30))
    check_failures_screen(page, night, at(3), at(4))
    page.click(REFUSED)
    page.get("link", "Show all errors")
    page.click("Retry all")
    retried = outage & night.dead()
    page.click(f"Retry {len(retried)} jobs", page.get("dialog"))
    page.wait_for_text(f"Retried {len(retried)} jobs. Skipped {len(outage - retried)} jobs.")
    unfinished = dict(web.sql("SELECT job_id, state FROM jobq.jobs WHERE state <> 'completed'"))
    assert unfinished == {job: "ready" if job in retried else "dead" for job in night.dead()}

    check_bad_host(web, page, night)
    check_restart(web, open_page, night)
