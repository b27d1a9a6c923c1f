"""Simulates a night with several incidents, and compares the screens with what really happened."""

import os
import re
from collections import Counter, namedtuple
from datetime import UTC, datetime, timedelta

from pictures import take_pictures
from selenium.webdriver.common.action_chains import ActionChains

REFUSED = "TypeError: fetch failed; caused by Error: connect ECONNREFUSED 10.0.3.7:443"
THROTTLED = "Error: HTTP 429 Too Many Requests"
INVALID = "Error: invoice has no address"

Failure = namedtuple("Failure", "job name error at died")


class SimulatedNight:
    """Runs a queue from 22:00 to 09:30 on jobq's test clock, and records every failure.

    A service is down from 03:00 to 04:00, and one more job fails permanently with the same error at
    08:00. Email jobs are throttled at 05:00, but recover. A deploy at 07:10 triples their run time.
    """

    def __init__(self, web):
        self.web = web
        self.failures = []
        self.completed = Counter()
        today = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
        self.midnight = today + timedelta(days=2)
        web.set_for_database("jobq.test", "on")
        self.set_clock(self.at(-2))
        web.queue("default", ", max_attempts => 3, keep_completed => '3 days'")
        for minutes in range(-120, 571, 5):
            self.step(self.at(0, minutes))

    def at(self, hours, minutes=0):
        return self.midnight + timedelta(hours=hours, minutes=minutes)

    def set_clock(self, time):
        self.web.sql("SELECT jobq.test_clock(%s - clock_timestamp())", time + timedelta(seconds=1))

    def error_of(self, name, now):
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
        self.set_clock(now)
        version = "v2" if deployed else "v1"
        sql("SELECT jobq.report_worker('w', '{default}', version => %s)", version)
        sql("SELECT jobq.enqueue('default', name => n) FROM unnest(%s::text[]) n", names)
        jobs = sql("""SELECT job_id, token, name
                      FROM jobq.dequeue('default', 1000, lease => '1 hour', worker => 'w')""")
        succeeded = []
        for job, token, name in jobs:
            if error := self.error_of(name, now):
                [(status,)] = sql("SELECT jobq.fail(%s, %s, %s, '0')", job, token, error)
                self.failures.append(Failure(job, name, error, now, status == "dead"))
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
            rows.add((error, name, *counts, f"{group[0].at:%H:%M}", f"{group[-1].at:%H:%M}"))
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
        (error, name.split()[0], *map(parse_exact_count, counts), first[-8:-3], last[-8:-3])
        for error, name, *counts, first, last, _ in table_rows(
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


def test_overnight_outage_can_be_found_and_its_jobs_retried(web, open_page):
    night = SimulatedNight(web)
    at = night.at
    outage = {f.job for f in night.between(at(3), at(4)) if f.error == REFUSED}

    page = open_page(screen="failures")
    check_failures_screen(page, night, at(-2), at(10))
    assert re.search(r"v2\s+at\s+(\S+ )?07:10", page.text()) and "v1" not in page.text()
    assert not re.search("retained|partial", page.text())
    for width, color_scheme in (390, "dark"), (1360, "light"):
        page.set_viewport(width, color_scheme)
        assert (page.accessibility_violations(), page.horizontal_overflow()) == ([], 0)
    if os.environ["PICTURES"]:
        take_pictures(page, os.environ["PICTURES"], "night-failures")
    select_on_chart(page, "Failed attempts", at(4, 37), at(5, 22))
    check_failures_screen(page, night, at(4, 30), at(5, 30))
    assert not page.find_all("button", "Retry", page.get("row", THROTTLED))

    # Starting from the overview, it should take five clicks to find the outage and retry its jobs.
    page.show(web.url, "overview")
    page.click("48 hours")
    page.wait_for_text("Deployed")
    check_overview(page, night)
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
