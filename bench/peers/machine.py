"""Describes the hardware and software that the comparison runs on."""

import os
import pathlib
import platform
import re
import subprocess

from process import COMMANDS, PEERS_DIR

from servers import REDIS


def hardware():
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    cores = f"{os.cpu_count()} CPU cores" + (f" ({model[1].strip()})" if model else "")
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 1024**3
    return f"{cores} and {memory:.0f} GB of memory"


def version(*command):
    return re.search(r"\d+[.\w]*", subprocess.check_output(command, text=True))[0]


def commit() -> str:
    """Returns the checkout's abbreviated hash, with "-dirty" if its code has local changes."""

    def git(*words: str) -> str:
        return subprocess.run(["git", *words], capture_output=True, text=True).stdout.strip()

    changed = git("status", "--porcelain", "--", "src", "clients")
    return (git("rev-parse", "--short=8", "HEAD") or "unknown") + "-dirty" * bool(changed)


def software():
    found = [
        f"Linux {platform.release().split('-')[0]}",
        f"PostgreSQL {version('postgres', '--version')}",
    ]
    if (PEERS_DIR / "redis.done").exists():
        found.append(f"Redis {REDIS.info()['redis_version']}")
    for part, name, command in (
        ("node", "Node.js", [COMMANDS["node"][0], "--version"]),
        ("python", "Python", [COMMANDS["python"][0], "--version"]),
        ("go", "Go", ["go", "version"]),
    ):
        if (PEERS_DIR / f"{part}.done").exists():
            found.append(f"{name} {version(*command)}")
    return found
