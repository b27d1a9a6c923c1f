"""Tests the screens that show SQL commands, from schedule_sql() and enqueue_sql()."""

from browser import until
from pictures import maybe_take_pictures

NEVER = "30 2 29 2 *"
LOCK = 42

# Each way in which a command can reveal something contains the word zelda.
WARNS = "DO $$BEGIN RAISE NOTICE 'zelda notice'; RAISE WARNING 'zelda warning'; END$$"
FAILS = "SELECT * FROM zelda"
WAITS = f"DO $$BEGIN RAISE NOTICE 'zelda is at 50'; PERFORM pg_advisory_xact_lock({LOCK}); END$$"


def schedule(web, name, command):
    """Schedules a command as the superuser, and lets ops manage it."""
    web.sql("SELECT jobq.schedule_sql(%s, %s, %s)", name, NEVER, command)
    web.sql("SELECT jobq.grant_queue(%s, 'ops', '{manage}')", f"sql.{name}")
    web.sql("SELECT jobq.alter_queue(%s, events => '{all}')", f"sql.{name}")


def wait_for_job(web, job, condition):
    until(lambda: web.sql(f"SELECT {condition} FROM jobq.job(%s)", job)[0][0], condition)


def run(web, name, condition="finished_at IS NOT NULL"):
    [(job,)] = web.sql("SELECT jobq.run_schedule(%s)", name)
    wait_for_job(web, job, condition)
    return job


def test_schedule_shows_its_command_and_what_each_run_did(web, open_page):
    for command in "SELECT 1 FROM generate_series(1, 7)", FAILS, WARNS:
        schedule(web, "purge", command)
        run(web, "purge")
    page = open_page(screen="schedules/purge")
    page.wait_for_text("Runs as\npostgres")
    assert WARNS in page.text()
    assert "generate_series(1, 7)" in page.get("row", "SELECT 7").text
    assert "Ran other SQL" in page.get("row", 'relation "zelda" does not exist').text
    assert len(page.find_all("link", "Ran other SQL")) == 2
    page.get("row", "Warning zelda warning")
    page.get("heading", "The last run of schedule purge raised a warning")
    assert not page.find_all("textbox", "SQL")
    assert page.accessibility_violations() == []
    maybe_take_pictures(page, "command-schedule")
    for width in 1280, 390:
        page.set_viewport(width, "light")
        page.get("row", "SELECT 7")
        assert page.clipped_tables() == []


def test_ordinary_schedule_shows_results_too(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.schedule('digest', %s, 'mail'), jobq.run_schedule('digest')", NEVER)
    web.sql("""SELECT jobq.complete(job_id, token, '{"sent": 3}') FROM jobq.dequeue('mail')""")
    page = open_page(screen="schedules/digest")
    assert "–" not in page.get("row", '{"sent": 3}').text
    assert not page.find_all("heading", "Command")


def test_running_command_shows_its_progress_and_can_be_cancelled(web, open_page):
    schedule(web, "backfill", WAITS + "; ALTER ROLE app PASSWORD 'hunter2'")
    web.sql("SELECT pg_advisory_lock(%s)", LOCK)
    job = run(web, "backfill", "progress IS NOT NULL")
    page = open_page(screen="workers")
    assert not page.find_all("button", within=page.get("row", "sql.backfill"))
    page.show(web.url, f"job/{job}")
    page.wait_for_text("Latest notice\nzelda is at 50")
    assert "pg_advisory_xact_lock" in page.text()
    assert "hunter2" not in page.text()
    assert web.call("run_schedule", {"name": "backfill"}, web.sign_in("ops"))[0] == 409
    page.confirm("Cancel job")
    wait_for_job(web, job, "state = 'cancelled'")


def test_only_members_of_the_role_are_offered_a_payload_or_a_new_run(web, open_page):
    schedule(web, "good", "SELECT")
    schedule(web, "bad", FAILS)
    completed, dead = run(web, "good"), run(web, "bad")
    page = open_page(screen="queue/sql.good")
    page.get("button", "Pause")
    assert not page.find_all("button", "Enqueue")
    page.show(web.url, f"job/{completed}")
    assert not page.find_all("button", "Run again")
    page.confirm("Delete")
    page.wait_for_text("Job deleted")
    page.show(web.url, f"job/{dead}")
    assert not page.find_all("button", "Edit payload")
    schedule(web, "bad", "SELECT")
    page.click("Retry")
    wait_for_job(web, dead, "state = 'completed'")

    web.sql("GRANT USAGE ON SCHEMA jobq TO app")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.create_queue TO app; SET ROLE app")
    [(own,)] = web.sql("SELECT jobq.enqueue_sql('SELECT $1', delay => '1 day')")
    web.sql("RESET ROLE")
    page = open_page("app", f"job/{own}")
    page.get("button", "Edit payload")
    page.confirm("Run now")
    page.confirm("Run again")
    page.wait_for_text("Enqueued job")


def test_hiding_payloads_hides_commands_and_their_output(web):
    commands = {"warns": WARNS, "fails": FAILS, "waits": WAITS}
    web.sql("SELECT pg_advisory_lock(%s)", LOCK)
    jobs = []
    for name, command in commands.items():
        schedule(web, name, command)
        column = "progress" if name == "waits" else "finished_at"
        jobs.append(run(web, name, f"{column} IS NOT NULL"))
        schedule(web, name, command + " -- changed")
    queues = [f"sql.{name}" for name in commands]
    requests = [(name, {}) for name in ("queues", "problems", "errors", "schedules", "workers")]
    requests += [("events", {"start_after": 0}), ("search", {"word": "zelda"})]
    requests += [
        ("failures", {"cursors": dict.fromkeys(queues), "since": 0, "until": 4e9, "step": 60})
    ]
    for name, queue, job in zip(commands, queues, jobs, strict=True):
        requests += [(call, {"name": name}) for call in ("schedules", "schedule_runs")]
        requests += [("list_jobs", {"queue": queue, "state": "all"})]
        requests += [("explain_queue", {"queue": queue})]
        calls = "job", "explain_job", "timeline", "job_log", "graph"
        requests += [(call, {"job_id": job}) for call in calls]

    def endpoints_showing(words):
        session = web.sign_in("ops")
        replies = [(name, web.call(name, values, session)) for name, values in requests]
        assert all(status == 200 for _, (status, _) in replies), replies
        return {name for name, reply in replies if words in str(reply)}

    lists = {"problems", "errors", "schedules", "schedule_runs", "list_jobs", "events", "failures"}
    assert endpoints_showing('"zelda" does not exist (SQLSTATE 42P01)') == lists
    assert endpoints_showing("zelda warning") >= {"problems", "schedule_runs", "job", "job_log"}
    web.start("--no-payloads")
    assert endpoints_showing("zelda") == set()


def test_command_queues_do_not_bury_the_applications(web, open_page):
    web.queue("web")
    for n in range(20):
        schedule(web, f"task-{n}", FAILS)
    run(web, "task-7")
    web.sql("SELECT jobq.pause_queue('sql.task-9'), jobq.report_worker('w', '{web}', '{1}')")
    page = open_page()
    page.wait_for_text("18 other queues with no problems: all idle")
    names = page.driver.find_elements("css selector", "tbody th")
    assert [name.text for name in names] == ["web", "sql.task-7", "sql.task-9"]
    assert page.accessibility_violations() == []
    maybe_take_pictures(page, "command-queues")
    web.sql("SELECT jobq.enqueue('sql.task-3', delay => '1 day')")
    page.wait_for_text("18 other queues with no problems: 1 delayed")
    page.click("Show all 20")
    page.get("row", "sql.task-19")
    page.show(web.url, "workers")
    page.wait_for_text("of 1 queue")
