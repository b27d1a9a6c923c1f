"""Workers as standalone programs: `python -m jobq` and `run_until_signal`."""

import signal
import subprocess
import sys

import pytest
from conftest import until

APP = """
import logging, sys, jobq

{setup}

def announce(job):
    logging.getLogger("shop").info("priority %d", job.priority)
    yield

@jobq.job(queue="{queue}")
def work(payload): ...
"""


def run_worker(folder, queue, setup, *options):
    (folder / "app.py").write_text(APP.format(setup=setup, queue=queue))
    command = [sys.executable, "-m", "jobq", "app", "--until-empty", *options]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)


@pytest.mark.parametrize("options", [["--heartbeat-interval", "0.5"], ["--processes", "1"]])
def test_command_uses_application_logging_and_middleware(db, queue, tmp_path, options):
    db.execute("SELECT jobq.enqueue(%s, name => 'work', priority => 7)", [queue])
    setup = "logging.basicConfig(level='INFO', stream=sys.stdout, format='APP %(message)s')"
    worker = run_worker(tmp_path, queue, setup, "--around-job", "app:announce", *options)
    assert worker.stderr == ""
    assert "APP worker " in worker.stdout
    assert "APP priority 7" in worker.stdout


def test_command_logs_its_exit_reason_if_no_log_handler_is_configured(queue, tmp_path):
    setup = "import logging.config; logging.config.dictConfig({'version': 1})"
    worker = run_worker(tmp_path, queue, setup)
    assert "the worker has stopped: all queues are empty" in worker.stderr


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_worker_program_exits_cleanly_on_a_signal(db, queue, jobs, number):
    db.execute("SELECT jobq.enqueue(%s, name => 'work')", [queue])
    source = APP.format(setup="", queue=queue) + (
        "jobq.Worker('postgresql+psycopg://', jobs=[work]).run_until_signal()"  # a SQLAlchemy URL
    )
    with subprocess.Popen([sys.executable, "-c", source]) as program:
        try:
            until(lambda: jobs.column("state") == ["completed"])
            program.send_signal(number)
            assert program.wait(60) == 0
        finally:
            program.kill()


@pytest.mark.parametrize("name", ["app.py", "./app.py", "src/app.py", "missing"])
def test_command_explains_that_it_takes_module_names(tmp_path, name):
    (tmp_path / "app.py").touch()
    command = [sys.executable, "-m", "jobq", name]
    errors = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stderr
    assert f'cannot find module "{name}": pass a module name' in errors
    assert "Traceback" not in errors


def test_command_shows_the_traceback_for_a_missing_dependency(tmp_path):
    errors = run_worker(tmp_path, "unused", "import missing").stderr
    assert "ModuleNotFoundError: No module named 'missing'" in errors


@pytest.mark.skipif(sys.version_info < (3, 15), reason="needs lazy imports")
@pytest.mark.parametrize("options", [[], ["--processes", "1"]])
def test_jobs_and_payload_types_can_be_imported_lazily(db, queue, jobs, tmp_path, options):
    (tmp_path / "mail.py").write_text(
        "import jobq\nlazy from datetime import date\n"
        f"@jobq.job(queue={queue!r})\ndef send(day: 'date'): return day.year"
    )
    db.execute("""SELECT jobq.enqueue(%s, '"2030-01-31"', name => 'send')""", [queue])
    worker = run_worker(
        tmp_path, queue, "lazy from mail import send\nlazy from os import absent", *options
    )
    assert jobs.column("result") == [2030], worker.stderr
    assert "cannot check whether app.absent is a job" in worker.stderr
