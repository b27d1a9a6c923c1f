"""Fixtures that run each test against each mount. run.sh starts PostgreSQL and PgBouncer."""

import fcntl
import signal
import socket
import threading
from contextlib import closing

import pytest
from application import HERE, INSERT, MOUNTS, TMP, Application, receive
from browser import Browser, until

SAMPLE = "express5", "fetch", "asgi-url", "django-wsgi", "go-pgx"


def pytest_addoption(parser):
    description = "test every mount, instead of one for each kind of web server"
    parser.addoption("--all-mounts", action="store_true", help=description)


def selected_mounts(config):
    return MOUNTS if config.getoption("--all-mounts") else SAMPLE


def pytest_configure():
    # Treat SIGTERM like Ctrl-C, so that the fixtures stop the browser and the application.
    # Only the main thread can set a handler, and older versions of pytest-xdist occasionally run a
    # worker in another thread.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_xdist_auto_num_workers(config):
    return len(selected_mounts(config))


def pytest_collection_modifyitems(config, items):
    def applies_to_mount(item):
        mount, marker = item.callspec.params["bare_app"], item.get_closest_marker("mounts")
        return mount in selected_mounts(config) and (not marker or mount.startswith(marker.args))

    items[:] = filter(applies_to_mount, items)


@pytest.fixture(
    scope="session",
    params=[pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in MOUNTS],
)
def bare_app(request):
    """An application, started on a database that doesn't have jobq yet."""
    # Reserve a port for the application by binding to it without listening.
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        app = Application(request.param, reserved.getsockname()[1])
        request.addfinalizer(app.process.kill)
        until(app.is_listening, "the application did not start")
        yield app


@pytest.fixture(scope="session")
def setup_errors(bare_app):
    """The responses to two kinds of misconfigured database, recorded before installing jobq."""
    responses = {"no_extension": receive(bare_app.send("index.html"))}
    bare_app.sql("CREATE SCHEMA jobq")
    responses["no_grant"] = receive(bare_app.send("api/me", {}))
    bare_app.sql("DROP SCHEMA jobq CASCADE")
    return responses


@pytest.fixture(scope="session")
def app(bare_app, setup_errors):
    """The application after installing jobq and the test data. A mount's tests all share it."""
    app = bare_app
    app.sql((HERE / "setup.sql").read_text())
    app.sql("SELECT jobq.fail(job_id, token, '<b>confidential</b>') FROM jobq.dequeue('mail')")
    app.dead_job = app.sql("SELECT job_id::text FROM jobq.jobs")
    app.add_statement("hold", "public.hold()")
    app.add_statement("held_change", "public.hold()", "enqueue", INSERT)
    app.settings = app.expect(200, "settings.js").text
    # Start the request for test_stalled_body_times_out now, so that its timeout elapses while the
    # other tests run.
    app.stalled = app.send("api/queues", b"{", {"Content-Length": "2"})
    return app


@pytest.fixture(autouse=True)
def show_log_on_failure(bare_app):
    yield
    print(bare_app.log()[-1000:])


@pytest.fixture(scope="module")
def page():
    """A browser. Chromium is CPU-hungry, so only one worker runs it at a time."""
    with open(TMP / "browser.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with closing(Browser()) as browser:
            yield browser
