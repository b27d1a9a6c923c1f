"""Runs one scenario. README.md describes the steps."""

import contextlib
import http.client
import json
import math
import os
import re
import shlex
import socket
import time

import psycopg2
from adapter import Adapter, fits
from options import OptionCheck, OutboxOptionCheck
from proxy import TERMINATED, Proxy
from scenarios import NETWORK_FAULTS

from servers import HERE, Database

SCALE = float(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))
START = 100 * SCALE  # adapter startup timeout in seconds; no scenario tests startup time
LIMIT = 60 * SCALE  # default step timeout in seconds


class Failure(Exception):
    """A step did not produce the expected result."""


def several(queue, slots):
    """Expands `q=5` or `q1..q20=5` into a list of (queue, slots) pairs."""
    name, _, last = queue.partition("..")
    if not last:
        return [(queue, int(slots))]
    prefix = name.rstrip("0123456789")
    numbers = range(int(name[len(prefix) :]), int(last[len(prefix) :]) + 1)
    return [(prefix + str(number), int(slots)) for number in numbers]


def most(events):
    """Returns the peak number of handlers that were running concurrently."""
    most = running = 0
    for event in events:
        running += {"started": 1, "ended": -1}.get(event.get("event"), 0)
        most = max(most, running)
    return most


class Play:
    """One run of a scenario, in a database that nothing else uses meanwhile.

    `programs` holds the commands that start adapters A and B. `way` is the connection mode: direct
    or pooled.
    """

    def __init__(self, scenario, server, database, programs, way):
        self.scenario, self.server, self.programs = scenario, server, programs
        self.port = server.pooler_port if way == "pooled" else server.port
        self.limit = LIMIT  # the current step's timeout in seconds
        self.names = {}  # variables assigned by `NAME = ...` steps
        self.environment = {}
        self.adapters = {}
        self.proxies = {}
        self.has_outbox = False
        self.transaction = None  # the connection of a `begin` step
        self.recycle = not scenario.needs_new_database()
        self.database = (
            server.reuse_database(database) if self.recycle else Database(server, database)
        )

    def run(self):
        """Returns None if the scenario passes, or else the lines of a failure report."""
        step = (self.scenario.line, "the end of the scenario")
        try:
            for step in self.scenario.steps:
                self.limit = LIMIT
                self.step(step[1])
            step = (self.scenario.line, "jobq.verify() returns nothing")
            self.close()
            problems = not self.has_outbox and self.database.run("SELECT * FROM jobq.verify()")
            if problems:
                raise Failure("\n".join("%s: %s" % problem for problem in problems))
            return None
        except (Failure, psycopg2.Error, RuntimeError) as failure:
            self.recycle = False
            return self.report(step, failure)
        finally:
            self.close()
            self.server.restore()
            if self.recycle:
                self.database.recycle()
            else:
                self.database.drop()

    def close(self):
        for adapter in self.adapters.values():
            adapter.close()
        for proxy in self.proxies.values():
            proxy.close()

    def report(self, step, failure):
        lines = ["scenarios.txt:%d: %s" % step, *str(failure).strip().split("\n")]
        for name, adapter in self.adapters.items():
            lines.append("latest messages from %s:" % name)
            lines += ["  " + json.dumps(message)[:300] for message in adapter.messages[-25:]]
            lines.append("standard error of %s:" % name)
            lines += ["  " + line for line in adapter.stderr().split("\n")[-40:] if line]
        try:
            lines.append("jobs:")
            for row in self.database.run("""SELECT job_id, queue, state, attempt, worker,
					result::text, last_error FROM jobq.jobs ORDER BY job_id LIMIT 20"""):
                values = ("-" if value is None else str(value)[:100] for value in row)
                lines.append("  " + " | ".join(values))
        except psycopg2.Error as error:
            lines.append("  " + str(error).strip())
        return lines

    def step(self, text):
        keep = re.match(r"(\w+) = (.*)", text)
        kind, _, rest = (keep.group(2) if keep else text).partition(" ")
        rest = re.sub(r"\{(\w+)\}", self.kept, rest.strip())
        if rest.startswith("is ") and kind in self.names:
            if not fits(json.loads(rest[3:]), self.names[kind]):
                raise Failure("unexpected value for %s: %s" % (kind, json.dumps(self.names[kind])))
            return
        if rest.startswith("mentions ") and kind in self.names:
            if rest.removeprefix("mentions ") not in self.names[kind]["message"]:
                raise Failure(
                    "%s lacks the expected text: %s" % (kind, json.dumps(self.names[kind]))
                )
            return
        act = getattr(self, "do_" + kind, None)
        if act is None:
            raise Failure("unrecognized step")
        value = act(rest)
        if keep:
            self.names[keep.group(1)] = value

    def kept(self, match):
        """Expands a `{name}` placeholder, leaving it unchanged if the variable is not set."""
        value = self.names.get(match.group(1), match.group(0))
        return value if isinstance(value, str) else json.dumps(value)

    def do_within(self, rest):
        """within SECONDS STEP: runs the step with this timeout"""
        seconds, step = rest.split(" ", 1)
        self.limit = float(seconds) * SCALE
        self.step(step)

    # -- the database ------------------------------------------------------

    def do_queue(self, rest):
        """queue NAME [SETTINGS]: creates a queue and grants the adapters access to it"""
        name, _, settings = rest.partition(" ")
        self.database.run("SELECT jobq.create_queue('%s'%s)" % (name, settings and ", " + settings))
        self.database.run("SELECT jobq.grant_queue('%s', 'app', '{enqueue,consume}')" % name)

    def do_fill(self, rest):
        """fill QUEUE NUMBER PAYLOAD: enqueues NUMBER jobs, replacing {n} with 1, 2 and so on"""
        queue, number, payload = rest.split(" ", 2)
        self.database.run(
            """SELECT count(*) FROM jobq.enqueue_many('%s', name => 'do',
			payloads => (SELECT jsonb_agg(replace('%s', '{n}', n::text)::jsonb)
			FROM generate_series(1, %s) n))"""
            % (queue, payload, number)
        )

    def do_sql(self, rest):
        """sql STATEMENT: runs as a superuser and returns the first column of the first row"""
        rows = self.database.run(rest)
        return rows[0][0] if rows else None

    def do_begin(self, rest):
        """begin STATEMENT: runs as a superuser, in a separate transaction that stays open"""
        self.transaction = self.server.connect(self.database.name)
        self.transaction.cursor().execute("BEGIN; " + rest)

    def do_commit(self, rest):
        """commit: commits the transaction that `begin` opened"""
        with contextlib.closing(self.transaction):
            self.transaction.cursor().execute("COMMIT")

    def do_until(self, rest):
        """until QUERY: waits until the query returns true"""
        answer = self.database.poll(rest, self.limit)
        if answer is not None:
            raise Failure(
                "query did not return true within %d s; last result: %s" % (self.limit, answer)
            )

    def do_check(self, rest):
        """check QUERY: fails unless the query returns true"""
        answer = self.database.run(rest)
        if not answer or answer[0][0] is not True:
            raise Failure("expected true, but the query returned %s" % answer)

    # -- the adapters ------------------------------------------------------

    def adapter(self, name):
        """Returns the named adapter, starting it if it is not running."""
        adapter = self.adapters.get(name)
        if adapter is not None and adapter.process.poll() is None:
            return adapter
        self.boot(name)
        self.wait_up(name)
        return self.adapters[name]

    def wait_up(self, name):
        if self.adapters[name].wait({"event": "up"}, START) is None:
            raise Failure('%s did not start: no "up" event was received' % name)

    def introduction(self, name):
        """Returns the adapter's `up` event."""
        return next(event for event in self.adapter(name).messages if event.get("event") == "up")

    def boot(self, name):
        port = self.port
        if self.scenario.uses(*NETWORK_FAULTS, "cancels", "statements"):
            if name not in self.proxies:
                self.proxies[name] = Proxy(int(self.port))
            port = self.proxies[name].port
        if name in self.adapters:
            self.adapters[name].close()
        program = self.programs[min(ord(name[0]) - ord("A"), len(self.programs) - 1)]
        url = self.server.url(self.database.name, port)
        self.adapters[name] = Adapter(program, name, url, self.environment)

    def do_env(self, rest):
        """env NAME VALUE: sets an environment variable for adapters started after this step"""
        name, value = rest.split()
        self.environment[name] = value

    def do_boot(self, rest):
        """boot A: starts the process, but not its worker"""
        self.boot(rest)
        self.wait_up(rest)

    def ask(self, name, command, members):
        adapter = self.adapter(name)
        number = adapter.tell(command, members)
        answer = adapter.wait({"id": number}, self.limit)
        if answer is None:
            raise Failure("%s did not respond to the %s command" % (name, command))
        return answer

    def do_call(self, rest):
        """call A COMMAND [MEMBERS]: sends a command and returns its result"""
        name, command, *members = rest.split(" ", 2)
        answer = self.ask(name, command, json.loads(members[0]) if members else {})
        if "error" in answer:
            raise Failure("%s returned an error: %s" % (name, json.dumps(answer["error"])))
        return answer.get("result")

    def do_refused(self, rest):
        """refused A COMMAND [MEMBERS]: sends a command that must fail, and returns the error"""
        name, command, *members = rest.split(" ", 2)
        answer = self.ask(name, command, json.loads(members[0]) if members else {})
        if "error" not in answer:
            raise Failure("expected an error, but %s returned %s" % (name, json.dumps(answer)))
        return answer["error"]

    def do_tell(self, rest):
        """tell A COMMAND [MEMBERS]: sends a command without waiting for the response"""
        name, command, *members = rest.split(" ", 2)
        self.adapters[name].tell(command, json.loads(members[0]) if members else {})

    def do_enqueue(self, rest):
        """enqueue A QUEUE PAYLOAD [MEMBERS]: enqueues a job and returns its ID"""
        name, queue, rest = rest.split(" ", 2)
        payload, end = json.JSONDecoder().raw_decode(rest)
        members = json.loads(rest[end:] or "{}")
        members.update(queue=queue, payload=payload)
        return self.do_call("%s enqueue %s" % (name, json.dumps(members)))

    def do_start(self, rest):
        """start A QUEUE=SLOTS .. [OPTIONS]: starts A's worker"""
        head, brace, options = rest.partition("{")
        name, *queues = shlex.split(head)
        queues = dict(slots for word in queues for slots in several(*word.split("=")))
        members = {"queues": queues, "options": json.loads(brace + options or "{}")}
        self.do_call("%s start %s" % (name, json.dumps(members)))

    def do_heard(self, rest):
        """heard A EVENT [MEMBERS]: waits for a matching event and consumes it"""
        name, event, *members = rest.split(" ", 2)
        wanted = dict(json.loads(members[0]) if members else {}, event=event)
        if self.adapters[name].wait(wanted, self.limit) is None:
            end = " before exiting" if self.adapters[name].ended else ""
            raise Failure("%s did not emit the expected event%s" % (name, end))

    def do_each(self, rest):
        """each A EVENT QUERY: like `heard`, once for each row, whose columns are the members"""
        name, event, query = rest.split(" ", 2)
        rows = self.database.records(query)
        if not rows:
            raise Failure("the query returned no rows")
        for row in rows:
            if self.adapters[name].wait(dict(row, event=event), self.limit) is None:
                raise Failure("%s did not emit the event with %s" % (name, json.dumps(row)))

    def do_events(self, rest):
        """events A EVENT: returns every such event so far"""
        name, event = rest.split()
        return [m for m in self.adapters[name].messages if m.get("event") == event]

    def do_silent(self, rest):
        """silent A EVENT [MEMBERS]: fails if any unconsumed event matches"""
        name, event, *members = rest.split(" ", 2)
        wanted = dict(json.loads(members[0]) if members else {}, event=event)
        with self.adapters[name].changed:
            place = self.adapters[name].find(wanted)
        if place is not None:
            raise Failure(
                "unexpected event from %s: %s"
                % (name, json.dumps(self.adapters[name].messages[place]))
            )

    def do_logs(self, rest):
        """logs A TEXT: waits until TEXT appears in A's standard error"""
        name, text = rest.split(" ", 1)
        self.do_logged(f"{name} 1 {text}")

    def do_logged(self, rest):
        """logged A NUMBER TEXT: like `logs`, but waits for at least NUMBER occurrences"""
        name, number, text = rest.split(" ", 2)
        end = time.monotonic() + self.limit
        while self.adapters[name].stderr().count(text) < int(number):
            if time.monotonic() > end:
                raise Failure("%s did not log the expected text" % name)
            time.sleep(0.02)

    def do_unlogged(self, rest):
        """unlogged A TEXT: fails if TEXT has appeared in A's standard error"""
        name, text = rest.split(" ", 1)
        if text in self.adapters[name].stderr():
            raise Failure("%s logged the text" % name)

    def do_total(self, rest):
        """total EVENT NUMBER: waits for exactly NUMBER such events across all adapters"""
        event, number = rest.split()
        end = time.monotonic() + self.limit
        while True:
            messages = [m for adapter in self.adapters.values() for m in adapter.messages]
            found = sum(message.get("event") == event for message in messages)
            if found == int(number):
                return
            if found > int(number) or time.monotonic() > end:
                raise Failure("the event was emitted %d times" % found)
            time.sleep(0.01)

    def do_most(self, rest):
        """most A NUMBER: waits for NUMBER concurrent handlers, and fails if the peak was higher"""
        name, number = rest.split()
        adapter = self.adapters[name]
        with adapter.changed:
            adapter.changed.wait_for(lambda: most(adapter.messages) >= int(number), self.limit)
            found = most(adapter.messages)
        if found != int(number):
            raise Failure("the peak number of concurrent handlers was %d" % found)

    def do_drivers(self, rest):
        """drivers A QUEUE: commits one enqueue and rolls back another with each driver, and returns
        the number of drivers
        """
        name, queue = rest.split()
        drivers = self.introduction(name)["drivers"]
        for driver in drivers:
            for end in ("commit", "rollback"):
                members = {"queue": queue, "payload": [driver], "driver": driver, "end": end}
                self.do_call("%s enqueue %s" % (name, json.dumps(members)))
        return len(drivers)

    def do_outbox(self, _):
        """outbox: replaces the extension with an outbox, as on managed PostgreSQL"""
        self.database.run("DROP EXTENSION jobq CASCADE")
        with open(os.path.join(HERE, "../../tools/jobq-outbox.sql")) as script:
            self.database.run(script.read())
        self.database.run("""GRANT USAGE ON SCHEMA jobq TO app;
            GRANT EXECUTE ON FUNCTION jobq.enqueue, jobq.enqueue_many TO app""")
        self.has_outbox = True

    def do_options(self, rest):
        """options A CALL ..: makes each call with every option, and reads the options back"""
        name, *calls = rest.split()

        def send(command, members):
            return self.do_call("%s %s %s" % (name, command, json.dumps(members)))

        lacks = self.introduction(name).get("lacks", [])
        check = OutboxOptionCheck if self.has_outbox else OptionCheck
        for call in calls:
            check(self.database, send, lacks, self.limit).run(call)

    def do_signal(self, rest):
        """signal A TERM|INT|KILL|STOP|CONT: sends a signal to the process"""
        name, number = rest.split()
        self.adapters[name].send_signal(number)

    def do_exits(self, rest):
        """exits A [STATUS ..]: waits for A to exit with one of these statuses (default: 0)"""
        name, *status = rest.split()
        found = self.adapters[name].wait_exit(self.limit)
        if found is None:
            raise Failure("%s did not exit within %d s" % (name, self.limit))
        if found not in [int(number) for number in status or [0]]:
            raise Failure("%s exited with unexpected status %d" % (name, found))

    def do_supervise(self, rest):
        """supervise A QUEUE=SLOTS: restarts the worker whenever it exits, until the queue is
        drained, and returns the number of restarts
        """
        name, queue = rest.replace("=", " ").split()[:2]
        left = "SELECT ready + delayed + active > 0 FROM jobq.queues WHERE queue = '%s'" % queue
        end, deaths = time.monotonic() + self.limit, 0
        members = {"queues": {queue: int(rest.split("=")[1])}, "options": {}}
        # Don't wait for a response, because a job may kill the process first.
        self.adapter(name).tell("start", members)
        while self.database.run(left)[0][0]:
            if time.monotonic() > end:
                raise Failure("the queue still has jobs after %d restarts" % deaths)
            if self.adapters[name].wait_exit(0.05) is None:
                continue
            deaths += 1
            self.expire_leases()
            begin = time.monotonic()
            self.adapter(name).tell("start", members)
            end += time.monotonic() - begin
        return deaths

    def expire_leases(self):
        """Expires a dead worker's leases, after waiting for any in-flight claim to finish."""
        self.do_until("""SELECT count(*) = 0 FROM pg_stat_activity WHERE usename = 'app'
            AND datname = current_database() AND state <> 'idle'""")
        self.database.run("SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + '1 hour')")
        self.do_until("SELECT sum(active) = 0 FROM jobq.queues")

    def do_healthy(self, rest):
        """healthy A MEMBERS: polls the worker's health until it matches MEMBERS"""
        name, members = rest.split(" ", 1)
        end = time.monotonic() + self.limit
        while not fits(json.loads(members), health := self.ask(name, "health", {}).get("result")):
            if time.monotonic() > end:
                raise Failure("timed out; last health report: " + json.dumps(health))
            time.sleep(0.02)

    def do_port(self, rest):
        """port: returns a free TCP port"""
        with socket.create_server(("", 0)) as listener:
            return listener.getsockname()[1]

    def do_status(self, rest):
        """status PORT PATH STATUS: waits until a GET request returns this HTTP status"""
        port, path, wanted = rest.split()
        end = time.monotonic() + self.limit
        while True:
            connection = http.client.HTTPConnection("127.0.0.1", int(port), timeout=self.limit)
            try:
                connection.request("GET", path)
                found = connection.getresponse().status
            except OSError as error:
                found = error
            connection.close()
            if found == int(wanted):
                return
            if time.monotonic() > end:
                raise Failure("timed out; last HTTP status or error: %s" % found)
            time.sleep(0.02)

    def do_url(self, rest):
        """url PATTERN TEXT: returns A's connection URL with PATTERN replaced by TEXT"""
        port = self.proxies["A"].port if "A" in self.proxies else self.port
        return re.sub(*rest.split(), self.server.url(self.database.name, port))

    # -- fault injection ---------------------------------------------------

    def do_sessions(self, rest):
        """sessions SET .. | RESET ..: changes a setting for the adapters' future sessions"""
        self.database.run("ALTER ROLE app IN DATABASE %s %s" % (self.database.name, rest))

    def do_server(self, rest):
        """server stop fast|immediate, server start"""
        self.database.close()
        self.server.tell(rest)

    def do_pooler(self, rest):
        """pooler stop, pooler start"""
        self.server.tell("pooler " + rest)

    def do_cut(self, rest):
        """cut A claims|results|all: closes the selected worker connections"""
        name, which = rest.split()
        if not self.proxies[name].cut(which, self.limit):
            raise Failure("%s has no such connection" % name)

    def do_stall(self, rest):
        """stall A claims|results|all: stops forwarding traffic, but leaves the connections open"""
        name, which = rest.split()
        if not self.proxies[name].stall(which, self.limit):
            raise Failure("%s has no such connection" % name)

    def do_cancels(self, rest):
        """cancels A: returns the number of cancel requests that A has sent"""
        return self.proxies[rest].cancels

    def do_statements(self, rest):
        """statements A TEXT: returns how many of A's statements contained TEXT"""
        name, text = rest.split(" ", 1)
        return sum(text.encode() in statement for statement in self.proxies[name].statements)

    def do_hold(self, rest):
        """hold A [NUMBER]: accepts new connections from A, but never responds to them"""
        name, *number = rest.split()
        self.proxies[name].to_hold = int(number[0]) if number else math.inf

    def do_withhold(self, rest):
        """withhold A TEXT: holds back a response if it or its statement contains TEXT"""
        name, text = rest.split(" ", 1)
        self.proxies[name].delivering.clear()
        self.proxies[name].withheld = text.encode()

    def do_deliver(self, rest):
        """deliver A: forwards the responses that `withhold` held back"""
        self.proxies[rest].delivering.set()

    def do_lose(self, rest):
        """lose A TEXT: lets the next statement containing TEXT commit, then drops its response and
        closes the connection
        """
        name, text = rest.split(" ", 1)
        self.proxies[name].lose(text)

    def do_terminate(self, rest):
        """terminate A TEXT: like `lose`, but sends error 57P01 before closing the connection"""
        name, text = rest.split(" ", 1)
        self.proxies[name].lose(text, TERMINATED)

    def do_lost(self, rest):
        """lost A: waits until the response selected by `lose` or `terminate` has been dropped"""
        if not self.proxies[rest].wait_lost(self.limit):
            raise Failure("%s sent no statement that matches the lose step" % rest)
