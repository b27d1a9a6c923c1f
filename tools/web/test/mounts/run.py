"""Runs each test against each mount. The HTTP tests mostly wait, so the mounts run concurrently."""

import contextlib
import signal
import socket
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

import browser_tests
import request_tests
from application import MOUNTS, Application, administer
from browser import Browser

results = []


def selected(module, mount):
    return [
        test
        for name, test in vars(module).items()
        if name.startswith("test_")
        and mount.startswith(getattr(test, "mounts", ""))
        and all(word in f"{mount} {name}" for word in sys.argv[1:])
    ]


def run(tests, app, *arguments):
    for test in tests:
        title = f"{app.name}: {test.__name__.removeprefix('test_').replace('_', ' ')}"
        try:
            test(app, *arguments)
            line = f"ok - {title}\n"
        except Exception:
            line = f"not ok - {title}\n{traceback.format_exc()}{app.log()[-1000:]}\n"
        results.append(line.startswith("ok"))
        print(line, end="", flush=True)


def run_requests(app):
    run([request_tests.starts_without_the_extension, *selected(request_tests, app.name)], app)


def main(cleanup):
    administer(
        "CREATE ROLE app LOGIN; ALTER ROLE app SET default_transaction_isolation = serializable"
    )
    apps = []
    for name in MOUNTS:
        if selected(request_tests, name) or selected(browser_tests, name):
            # A bound socket that doesn't listen reserves the port for the application.
            reserved = cleanup.enter_context(socket.socket())
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind(("127.0.0.1", 0))
            apps.append(Application(name, reserved.getsockname()[1]))
            cleanup.callback(apps[-1].process.kill)
    with ThreadPoolExecutor(len(MOUNTS)) as threads:
        list(threads.map(run_requests, apps))
    page = cleanup.enter_context(contextlib.closing(Browser()))
    for app in apps:
        run(selected(browser_tests, app.name), app, page)


signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
with contextlib.ExitStack() as stack:
    main(stack)
print(f"{results.count(True)} passed, {results.count(False)} failed")
sys.exit(not results or not all(results))
