"""Fixtures for the jobq-web tests. run.sh builds jobq-web and starts the PostgreSQL server."""

import signal
import uuid
from contextlib import closing

import psycopg
import pytest
from browser import Browser
from web import DashboardServer, make_template

# The tests grant manage to ops, enqueue to app and read to reader. stranger gets no privileges.
# pg_hba.conf uses trust authentication for trust_user, and peer authentication for peer_user.
ROLES = """
CREATE ROLE ops LOGIN PASSWORD 'secret';
CREATE ROLE app LOGIN PASSWORD 'secret';
CREATE ROLE reader LOGIN PASSWORD 'secret';
CREATE ROLE watcher LOGIN PASSWORD 'secret' IN ROLE pg_monitor;
CREATE ROLE stranger LOGIN PASSWORD 'secret';
CREATE ROLE trust_user LOGIN PASSWORD 'secret';
CREATE ROLE peer_user LOGIN PASSWORD 'secret';
"""


def pytest_addoption(parser):
    description = "try each action with every concurrent change, instead of a fifth of them"
    parser.addoption("--all-changes", action="store_true", help=description)


def pytest_configure():
    # Treat SIGTERM like Ctrl-C, so that the fixtures stop the browser and jobq-web.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.fixture(scope="session", autouse=True)
def roles_and_template():
    with psycopg.connect(autocommit=True) as admin:
        admin.execute(ROLES)
        make_template(admin)


@pytest.fixture
def web():
    """A jobq-web process on a fresh database, which must pass verify() after the test."""
    with closing(DashboardServer(f"test_{uuid.uuid4().hex[:12]}")) as web:
        yield web
        print(web.log()[-3000:])  # pytest shows this only if the test fails
        assert web.sql("SELECT * FROM jobq.verify()") == []


@pytest.fixture(scope="session")
def browser():
    with closing(Browser()) as browser:
        yield browser


@pytest.fixture
def page(browser):
    """The shared browser, signed out. Script errors and CSP violations fail the test."""
    browser.clear_cookies()
    browser.set_viewport(1360, "light")
    yield browser
    print(browser.text()[:3000])
    assert [line for line in browser.log() if "Failed to load resource" not in line] == []


@pytest.fixture
def open_page(web, page):
    """A function that opens a screen as a role. It skips the sign-in form to save time."""

    def open_page(role="ops", screen="overview"):
        page.open("about:blank")
        page.clear_cookies()
        page.set_viewport(1360, "light")
        page.set_cookie(web.url, web.sign_in(role)["Cookie"])
        page.show(web.url, screen)
        return page

    return open_page
