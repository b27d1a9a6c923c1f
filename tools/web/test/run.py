"""Runs the tests of jobq-web: the functions test_* of the modules below, each in a new database."""

import os
import signal
import sys
import time
import traceback

import bulk_tests
import failure_tests
import figure_tests
import graph_tests
import hostile_tests
import http_tests
import night_tests
import page_tests
import psycopg
from web import Web, make_template

MODULES = [
    http_tests,
    hostile_tests,
    page_tests,
    failure_tests,
    bulk_tests,
    graph_tests,
    night_tests,
    figure_tests,
]

# Roles are of the whole server: ops manages, app enqueues, reader reads, watcher sees counts,
# stranger may do nothing. careless needs no password, and neighbour would have to be a user of the
# system.
ROLES = """
CREATE ROLE ops LOGIN PASSWORD 'secret';
CREATE ROLE app LOGIN PASSWORD 'secret';
CREATE ROLE reader LOGIN PASSWORD 'secret';
CREATE ROLE watcher LOGIN PASSWORD 'secret' IN ROLE pg_monitor;
CREATE ROLE stranger LOGIN PASSWORD 'secret';
CREATE ROLE careless LOGIN PASSWORD 'secret';
CREATE ROLE neighbour LOGIN PASSWORD 'secret';
"""


def main():
    words = sys.argv[1:]
    # Whoever ends this program also ends the browser.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    passed = failed = 0
    with psycopg.connect("", autocommit=True) as admin:
        admin.execute(ROLES)
        make_template(admin)
        for module in MODULES:
            for name, test in list(vars(module).items()):
                if not name.startswith("test_") or words and not any(w in name for w in words):
                    continue
                if name == "test_pictures" and not os.environ["PICTURES"]:
                    continue
                started = time.monotonic()
                title = name.removeprefix("test_").replace("_", " ")
                web = None
                try:
                    web = Web(name)
                    test(web)
                    page_tests.check_log()
                    assert web.sql("SELECT * FROM jobq.verify()") == [], "verify() finds something"
                    passed += 1
                    print(f"ok - {title} ({time.monotonic() - started:.1f} s)", flush=True)
                except Exception:  # whatever goes wrong, the next test runs
                    failed += 1
                    print(f"not ok - {title}\n{traceback.format_exc()}", flush=True)
                    if web:
                        print(web.log()[-3000:], page_tests.last_screen()[:3000], sep="\n")
                finally:
                    if web:
                        web.close()
    print(f"{passed} passed, {failed} failed")
    return failed > 0 or passed == 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    finally:
        page_tests.close_browser()
