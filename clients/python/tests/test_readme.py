"""Runs every example of README.md."""

from __future__ import annotations

import asyncio
import os
import pathlib
import re
import signal
import subprocess
import sys

import pytest
import sentry_sdk
from conftest import Jobs, free_port, until, working
from drivers import with_driver
from sqlalchemy import create_engine, text
from test_drivers import URL

import jobq

README = (pathlib.Path(__file__).parent.parent / "README.md").read_text()
FILES = dict(re.findall(r"^```python (\S+)\n(.*?)^```", README, re.S | re.M))
EXAMPLES = re.findall(r"^```python\n(.*?)^```", README, re.S | re.M)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_the_first_job(db, tmp_path, number):
    (tmp_path / "first.py").write_text(FILES["first.py"])
    program = subprocess.Popen(
        [sys.executable, "-u", "first.py"], cwd=tmp_path, stdout=subprocess.PIPE, text=True
    )
    assert program.stdout
    assert program.stdout.readline() == "a mail to ada@example.org\n"
    program.send_signal(number)
    assert program.wait(20) == 0
    assert len(FILES["first.py"].strip().split("\n")) == 10


class Recorder(sentry_sdk.Transport):
    def __init__(self):
        super().__init__()
        self.events = []

    def capture_envelope(self, envelope):
        self.events += filter(None, [envelope.get_event()])


def test_the_examples(db, tmp_path, monkeypatch, capsys):
    sentry = Recorder()
    sentry_sdk.init("http://key@127.0.0.1/1", transport=sentry, default_integrations=False)
    (tmp_path / "mails.py").write_text(FILES["mails.py"])
    monkeypatch.syspath_prepend(tmp_path)
    engine = create_engine(with_driver(URL, "psycopg"))
    for name in ("mail", "billing"):
        db.execute("SELECT jobq.create_queue(%s)", (name,))
    db.execute("CREATE TABLE users (mail text)")
    db.execute("CREATE TABLE ledger (id int, euro int)")
    names = {"engine": engine, "text": text, "url": URL, "jobq": jobq}
    for example in EXAMPLES:
        code = example.replace("8081", str(free_port()))
        exec(compile(code, "README.md", "exec"), names)
    output = capsys.readouterr().out
    assert "a mail to user999@example.org" in output
    assert output.index("eve@example.org") < output.index("boss@example.org")

    # The example of an order was enqueued and has its signal, and now gets a worker.
    billing = Jobs(db, "billing")
    names["charge"].enqueue(db, {"id": 7, "euro": 5})
    with working(names["charge"], names["order"]):
        assert billing.states() == ["completed"] * 2
    assert billing.column("result", "name = 'order'") == [{"invoice": {"number": 17}, "paid": True}]
    assert db.execute("SELECT * FROM ledger").fetchall() == [(7, 5)]

    mail = Jobs(db, "mail")
    names["newsletter"].enqueue(db, ["ada", "bob"])
    for number in ("busy", "asleep", ""):
        names["send_sms"].enqueue(db, number)
    names["send_invoice"].enqueue(db, 17)
    reporting = {"around_job": [names["report_to_sentry"]]}
    with working(names["newsletter"], names["send_sms"], **reporting):
        until(lambda: mail.column("state", "name = 'send_sms'") == ["delayed", "delayed", "dead"])
        until(lambda: mail.column("progress", "name = 'newsletter'") == [{"sent": 1}])
    assert next(names["alerts"]()) == "send_sms is dead: no number"
    names["sync_contact"].enqueue(db, "ada")
    with working(names["sync_contact"]):
        until(lambda: mail.column("run_at > now() + '8 min'", "name = 'sync_contact'") == [True])
    answer = names["complete"].enqueue(db, "Why?")
    names["index"].enqueue_many(db, ["one", ""])
    with working(names["complete"], names["index"], **reporting):
        assert list(names["events"](answer, 2)) == ["id: 3\ndata: light\n\n"]
        until(lambda: mail.column("state", "name = 'index'") == ["completed", "dead"])
    assert mail.column("cost", "name = 'complete'") == [230]
    reported = {(e["tags"]["job"], e["exception"]["values"][-1]["type"]) for e in sentry.events}
    assert reported == {("send_sms", "RetryIn"), ("send_sms", "Discard"), ("index", "Discard")}
    assert mail.column("headers ->> 'tenant'", "name = 'send_invoice'") == ["shop"]
    db.execute("SELECT jobq.unschedule('send_mail')")
    engine.dispose()


def test_the_worker_in_fastapi(db, tmp_path, monkeypatch):
    (tmp_path / "mails.py").write_text(FILES["mails.py"])
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("DATABASE_URL", with_driver(URL, "psycopg"))
    names = {}
    exec(compile(FILES["app.py"], "README.md", "exec"), names)
    job_id = names["mails"].send_mail.enqueue(db, names["mails"].Mail("ada@example.org"))

    async def server():
        """Speaks the protocol of ASGI."""
        events, answers = asyncio.Queue(), asyncio.Queue()
        app = asyncio.create_task(names["app"]({"type": "lifespan"}, events.get, answers.put))
        events.put_nowait({"type": "lifespan.startup"})
        assert await answers.get() == {"type": "lifespan.startup.complete"}
        assert (await asyncio.to_thread(jobq.wait_job, db, job_id, 60)).state == "completed"
        assert (await names["health"]()).status_code == 200
        events.put_nowait({"type": "lifespan.shutdown"})
        assert await answers.get() == {"type": "lifespan.shutdown.complete"}
        await app
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(server())


def test_the_command_names_real_options():
    command = re.search(r"python -m jobq mails billing (.*)", README)
    assert command
    run = subprocess.run(
        [sys.executable, "-m", "jobq", "missing_module", *command[1].split()],
        env={**os.environ, "DATABASE_URL": URL},
        capture_output=True,
        text=True,
    )
    assert "No module named 'missing_module'" in run.stderr
