"""Counts the words in two pages of the jobq manual, and writes the most common ones to a report."""

import collections
import datetime
import os
import re
import time
from pathlib import Path

from airflow.sdk import DAG, task

MANUAL = Path(__file__).parents[3] / "doc"
OUTPUT = Path(os.environ["AIRFLOW_HOME"])


@task
def count_words(page):
    words = re.findall(r"[a-z]{5,}", (MANUAL / page).read_text().lower())
    return dict(collections.Counter(words))


@task
def write_report(counts):
    started = OUTPUT / "report.started"
    if not started.exists():  # the first try hangs until run.sh kills its worker
        started.touch()
        time.sleep(3600)
    total = sum(map(collections.Counter, counts), collections.Counter())
    lines = [f"{count:5} {word}\n" for word, count in total.most_common(5)]
    (OUTPUT / "report.txt").write_text("".join(lines))


with DAG(
    "word_count",
    schedule="@once",
    start_date=datetime.datetime(2025, 1, 1),
    is_paused_upon_creation=False,
    default_args={"retries": 3, "retry_delay": datetime.timedelta(seconds=1)},
):
    write_report(count_words.expand(page=["frameworks/celery.md", "get-started/concepts.md"]))
