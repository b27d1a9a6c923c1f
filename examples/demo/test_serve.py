"""Tests `examples/demo.sh --serve`: signing in, the dashboard's data, and cleanup after Ctrl-C."""

import contextlib
import http.cookiejar
import json
import os
import signal
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

LIMIT = 180 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))  # seconds
MODEL = "documents.model"


class Dashboard:
    """A client for the dashboard's HTTP API."""

    def __init__(self, address, call, body):
        self.address, self.token = address, "none"
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        self.opener = urllib.request.build_opener(cookies, urllib.request.ProxyHandler({}))
        self.token = self.post(call, body)["token"]

    def post(self, call, body):
        headers = {"Jobq-Token": self.token}
        request = urllib.request.Request(f"{self.address}api/{call}", body.encode(), headers)
        with self.opener.open(request, timeout=LIMIT) as response:
            return json.load(response)

    def shows(self, what, call, condition, **arguments):
        """Polls an API call until a row satisfies the condition, and returns that row."""
        end = time.monotonic() + LIMIT
        while not any(map(condition, rows := self.post(call, json.dumps(arguments))["rows"])):
            assert time.monotonic() < end, f"the dashboard does not show {what}: {rows}"
            time.sleep(0.5)
        print(f"ok - the dashboard shows {what}", flush=True)
        return next(filter(condition, rows))


@contextlib.contextmanager
def running_demo(**environment):
    """Runs the demo. On exit, simulates Ctrl-C by sending SIGINT to its process group."""
    demo = subprocess.Popen(
        ["bash", Path(__file__).parent.with_suffix(".sh"), "--serve"],
        env=os.environ | environment,
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    )
    try:
        yield demo
    finally:
        os.killpg(demo.pid, signal.SIGINT)
        demo.wait(LIMIT)


def read_access(demo):
    """Parses the dashboard URL, sign-in secret and password from the demo's output."""
    link = next(line.strip() for line in demo.stdout if "#link/" in line)
    password = next(line.split()[-1] for line in demo.stdout if "password" in line)
    return *link.split("#link/"), password


def check_dashboard(address, secret, password):
    Dashboard(address, "sign-in", f"demo\n{password}")
    shows = Dashboard(address, "sign-in-by-link", secret).shows

    shows("a schedule", "schedules", lambda row: row["queue"] == "reports")
    shows("a cool-down", "explain_queue", lambda row: row["kind"] == "cool_down", queue=MODEL)
    shows("running model calls", "workers", lambda row: row["queue"] == MODEL and row["jobs"])
    shows("completed jobs", "list_jobs", bool, queue="mail", state="completed")
    shows("dead letters", "problems", lambda row: row["kind"] == "dead_jobs")
    shows("a blocked group", "problems", lambda row: row["kind"] == "group_blocked")
    shows("the crashed worker", "workers", lambda w: (w["worker"], w["jobs"]) == ("hooks-2", 4))
    waits = {"queue": "documents", "state": "suspended"}
    job = shows("a workflow", "list_jobs", lambda job: job["group_key"] == "umbrella", **waits)
    shows("the approval", "explain_job", lambda row: "approved" in row["message"], job_id=job["id"])


def processes_with(text):
    """Returns the PIDs of processes whose environment or command line contains the text."""
    found = set()
    for file in [*Path("/proc").glob("[0-9]*/environ"), *Path("/proc").glob("[0-9]*/cmdline")]:
        try:
            if text.encode() in file.read_bytes():
                found.add(file.parent.name)
        except OSError:  # the process has exited or belongs to another user
            pass
    return found


def main(parent):
    os.chmod(parent, 0o755)
    with running_demo(JOBQ_TMP_PARENT=parent, TMPDIR=parent, JOBQ_KEEP="") as demo:
        check_dashboard(*read_access(demo))
        assert len(processes_with(parent)) >= 4, "could not find the demo's processes"
    assert demo.returncode == 130, demo.returncode
    assert not os.listdir(parent), os.listdir(parent)
    end = time.monotonic() + LIMIT
    while left := processes_with(parent):
        assert time.monotonic() < end, f"processes still running: {left}"
        time.sleep(0.1)
    print("ok - Ctrl-C leaves no processes or files behind")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=os.environ.get("JOBQ_TMP_PARENT", "/tmp")) as directory:
        main(directory)
