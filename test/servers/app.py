"""Builds the sharding page's code into an application in each language, and runs it.

The programs in app/ take one argument. With "worker", they run the page's workers until SIGTERM.
With "client", they read these commands from standard input, and run them concurrently:

    TAG pay ACCOUNT CENTS    records a payment, and returns its job ID
    TAG state ID             returns the job's state, or "unknown"

Each response is a line with TAG, then "ok" or "error", and then the result or the message.
"""

import itertools
import json
import os
import re
import subprocess
import threading
from concurrent.futures import Future
from pathlib import Path

import programs

from servers import TIMEOUT, start_process

PAGE = Path("doc/operations/sharding.md")
DIRECTORY = Path(os.environ["APP_DIR"])
COMMANDS = {
    "js": ["node", DIRECTORY / "main.mjs"],
    "python": [DIRECTORY / "bin/python", DIRECTORY / "main.py"],
    "go": [DIRECTORY / "app"],
}


def page_code(*conditions):
    """Returns the page's code blocks that meet the conditions, which are those of blocks.sh."""
    command = ["bash", "test/lib/blocks.sh", PAGE, "after=\\n", *conditions]
    return subprocess.check_output(command, text=True).removesuffix("\n")


def build(*suites):
    """Writes the page's code beside the main programs, and compiles the Go program."""

    def code(language, suites):
        return "\n".join(page_code(f"language={language}", f"suite={suite}") for suite in suites)

    js = code("js", suites)
    exported = re.sub(r"^(?=const |function |async function )", "export ", js, flags=re.M)
    (DIRECTORY / "page.mjs").write_text(exported)
    (DIRECTORY / "page.py").write_text(code("python", suites))

    # main.go cannot compile without the Citus function, which has no effect until it is called.
    go = code("go", ["shards", "citus"])
    imports = re.findall(r"^import .*\n", go, re.M)
    go = re.sub(r"^import .*\n", "", go, flags=re.M)
    imports += programs.missing_go_imports(go, imports)
    (DIRECTORY / "page.go").write_text("\n".join(["package main", *imports, go]))
    subprocess.run(["go", "build", "-o", "app", "."], cwd=DIRECTORY, check=True)


class CommandFailed(Exception):
    """The application responded with an error."""


class App:
    """A worker process and a client process. `urls` maps shard numbers to URLs."""

    def __init__(self, language, urls, env):
        env = dict(os.environ, SHARD_URLS=json.dumps(urls), **env)
        command = COMMANDS[language]
        self.worker = start_process(f"{language}-worker", [*command, "worker"], env=env)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        self.client = start_process(f"{language}-client", [*command, "client"], env=env, **pipes)
        self.tags = itertools.count()
        self.responses = {}
        self.write_lock = threading.Lock()
        threading.Thread(target=self.read_responses, daemon=True).start()

    def read_responses(self):
        for line in self.client.stdout:
            tag, status, text = line.rstrip("\n").split(" ", 2)
            response = self.responses.pop(int(tag))
            if status == "ok":
                response.set_result(text)
            else:
                response.set_exception(CommandFailed(text))

    def call(self, *words):
        """Sends a command to the client, and returns its result or raises CommandFailed."""
        tag = next(self.tags)
        response = self.responses[tag] = Future()
        with self.write_lock:
            self.client.stdin.write(" ".join(map(str, [tag, *words])) + "\n")
        return response.result(TIMEOUT)

    def stop(self):
        """Returns whether the worker was still running, and then shut down gracefully."""
        was_running = self.worker.poll() is None
        self.client.kill()
        self.worker.terminate()
        return self.worker.wait(TIMEOUT) == 0 and was_running
