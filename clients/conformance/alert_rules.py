#!/usr/bin/python3 -B
"""Checks the alerting rules that take too long to trigger on a server, using made-up metrics.

The last line is `N passed, N failed`.
"""

import sys

from alerts import SCRAPE_INTERVAL, fired_alerts

TIMES = range(0, 40 * 60, SCRAPE_INTERVAL)  # seconds


def queue(failed=lambda _: 0, expired=lambda _: 0, completed=lambda _: 0, paused=0):
    """Returns the scrapes of a queue whose counters are these functions of time."""
    return [
        {
            "jobq_enabled": "1",
            'jobq_queue_failed_total{queue="q"}': str(failed(time)),
            'jobq_queue_expired_total{queue="q"}': str(expired(time)),
            'jobq_queue_completed_total{queue="q"}': str(completed(time)),
            'jobq_queue_paused{queue="q"}': str(paused),
        }
        for time in TIMES
    ]


def one_job(time):
    """Returns the failures of one job with the shortest delays that the default backoff allows."""
    due = failures = 0
    while due <= time:
        due += min(2**failures, 600) / 2
        failures += 1
    return failures


def two_servers(silent_at):
    second = 'jobq_enabled{instance="b"}'
    return [
        {'jobq_enabled{instance="a"}': "1"} | ({second: "1"} if time < silent_at else {})
        for time in TIMES
    ]


NOTHING_COMPLETES = ["JobqNothingCompletes"]
CASES = [
    ("every job fails", queue(failed=lambda time: time // 10), NOTHING_COMPLETES),
    ("a job expires every minute", queue(expired=lambda time: time // 60), NOTHING_COMPLETES),
    ("jobs expire in a paused queue", queue(expired=lambda time: time, paused=1), []),
    ("most attempts fail", queue(failed=lambda time: time, completed=lambda time: time // 300), []),
    ("one job keeps failing", queue(failed=one_job), []),
    ("many jobs fail once, and wait", queue(failed=lambda time: 100 * (time > 60)), []),
    ("one of two servers goes silent", two_servers(300), ["JobqMetricsMissing"]),
    ("two servers report", two_servers(TIMES.stop), []),
]


def main():
    failed = 0
    for title, scrapes, expected in CASES:
        alerts = fired_alerts(scrapes)
        failed += alerts != expected
        print("ok" if alerts == expected else "not ok", f"- alerts when {title}: {alerts}")
    print(f"{len(CASES) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
