"""Evaluates the alerting rules that we ship against a server's metrics, using promtool."""

import json
import os
import re
import subprocess
import tempfile

from servers import HERE

RULES = os.path.join(HERE, "../../doc/monitoring/jobq-alerts.yaml")
SCRAPE_INTERVAL = 15  # simulated seconds between scrapes


def scrape(database):
    """Returns the current value of each series, as Prometheus would read them."""
    [(text,)] = database.run("SELECT jobq.metrics()")
    return dict(line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))


def fired_alerts(scrapes):
    """Returns the names of the alerts that fire at any point of this sequence of scrapes."""
    duration = f"{len(scrapes) * SCRAPE_INTERVAL}s"
    test = {
        "interval": f"{SCRAPE_INTERVAL}s",
        "input_series": [
            {"series": series, "values": " ".join(one.get(series, "stale") for one in scrapes)}
            for series in set().union(*scrapes)
        ],
        # We expect no alerts, so that promtool lists the ones that it finds.
        "promql_expr_test": [
            {
                "expr": f'max_over_time(ALERTS{{alertstate="firing"}}[{duration}])',
                "eval_time": duration,
                "exp_samples": [],
            }
        ],
    }
    suite = {"rule_files": [RULES], "evaluation_interval": test["interval"], "tests": [test]}
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        json.dump(suite, file)
        file.flush()
        result = subprocess.run(
            ["promtool", "test", "rules", file.name], capture_output=True, text=True, check=False
        )
    names = sorted(set(re.findall(r'alertname="(\w+)"', result.stdout + result.stderr)))
    if result.returncode != 0 and not names:
        raise RuntimeError(f"promtool failed: {result.stdout}{result.stderr}")
    return names
