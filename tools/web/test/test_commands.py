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
    page.click("Cancel job")
    page.click("Cancel job", page.get("dialog", "has already committed stays"))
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
    page.confirm("Retry")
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
    requests += [("commands", {"job_ids": jobs})]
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
    page.wait_for_text("18 other queues with no problems · 1 delayed job")
    page.click("Show all 20")
    page.get("row", "sql.task-19")
    page.show(web.url, "workers")
    page.wait_for_text("of 1 queue")


def check_screen(page, name):
    assert page.accessibility_violations() == []
    maybe_take_pictures(page, name)


def test_a_skipped_time_does_not_hide_the_run_that_caused_it(web, open_page):
    schedule(web, "slow", f"SELECT pg_advisory_xact_lock({LOCK}); {FAILS}")
    web.sql("SELECT pg_advisory_lock(%s), jobq.alter_schedule('slow', '1 second')", LOCK)
    until(lambda: web.sql("SELECT 1 FROM jobq.schedules WHERE last_outcome = 'skipped'"), "a skip")
    web.sql("SELECT jobq.alter_schedule('slow', %s)", NEVER)
    page = open_page(screen="schedules")
    assert "then skipped" in page.get("row", "Active").text
    web.sql("SELECT pg_advisory_unlock(%s)", LOCK)
    assert '"zelda" does not exist' in page.get("row", "Dead").text
    page.get("heading", "The last run of schedule slow did not complete")
    check_screen(page, "command-skipped")


def test_a_failed_command_shows_on_every_screen(web, open_page):
    schedule(web, "purge", FAILS)
    for _ in range(3):
        run(web, "purge")
    page = open_page(screen="queue/sql.purge")
    page.wait_for_text("of schedule purge did not complete")
    assert "No commands are waiting" not in page.text()
    check_screen(page, "command-queue")
    page.show(web.url, "overview")
    page.wait_for_text("3 runs failed")
    page.show(web.url, "failures")
    assert "executor" not in page.get("row", "SQL command").text
    check_screen(page, "command-failures")


def test_overview_says_when_a_role_sees_only_some_queues(web, open_page):
    web.queue("mail")
    web.sql("SELECT jobq.schedule_sql('later', %s, %s)", NEVER, FAILS)
    run(web, "later")
    page = open_page()
    page.wait_for_text("Nothing needs attention in the queues that you can monitor")
    check_screen(page, "overview-partial")
    open_page("watcher").wait_for_text("A scheduled job failed permanently")


def test_commands_can_be_found_by_their_sql(web, open_page):
    schedule(web, "purge", FAILS)
    schedule(web, "other", "SELECT 1")
    job, _ = run(web, "purge"), run(web, "other")
    page = open_page(screen="search/FROM%20Zelda")
    page.wait_for_text("2 results")
    page.get("row", "Schedule")
    check_screen(page, "command-search")
    page.show(web.url, "queue/sql.purge/all")
    page.fill("SQL or payload contains", "link\n")
    page.wait_for_text("No jobs match")
    page.fill("SQL or payload contains", "zelda\n")
    page.get("link", str(job))


def test_only_literals_are_masked_in_sql(web, open_page):
    shown = [
        "e.session_id = s.session_id",
        "SET token = NULL, api_key = $1",
        "WHERE kind = 'password reset'",
        "DO $$BEGIN PERFORM a.token = b.token; END$$",
    ]
    hidden = [
        "PASSWORD 'hunter2'",
        "token = E'x\\' hunter2'",
        "password = crypt('hunter2', salt)",
        "dblink('host=a password=hunter2')",
        "dblink($c$host=a password=hunter2$c$)",
        "jsonb_build_object('url', u, 'api_key', 'hunter2')",
        """'{"secret": "hunter2"}'""",
        "DO $x$BEGIN PERFORM f(secret => 'hunter2'); END$x$",
        "EXECUTE 'ALTER ROLE app PASSWORD ''hunter2'''",
        "-- don't tell\nf('postgresql://me:hunter2@host')",
        "/* token: hunter2 */",
        "api_key = lower( trim('hunter2'))",
        """ "it's" = 1, "token" = 'hunter2'""",
        "'Authorization', 'Bearer ' || 'hunter2'",
        "DECLARE api_key text := 'hunter2'",
    ]
    command, payload = "SELECT $1 AS token, 'pwd=hunter2'", '{"days": 30}'
    web.sql("SELECT jobq.schedule_sql('join', %s, %s, payload => %s)", NEVER, command, payload)
    web.sql("SELECT jobq.grant_queue('sql.join', 'ops', '{read}')")
    page = open_page(screen="schedules/join")
    script = """const [texts, done] = arguments;
        import('./secrets.js').then(({ masked }) => done(texts.map((sql) => masked({ sql }).sql)))"""
    assert page.driver.execute_async_script(script, shown) == shown
    for text in page.driver.execute_async_script(script, hidden):
        assert "hunter2" not in text and "•••" in text
    page.wait_for_text(payload)
    assert "hunter2" not in page.text()
    check_screen(page, "command-masked")
    page.click("Show")
    page.wait_for_text("pwd=hunter2")


def test_a_retry_shows_what_will_run(web, open_page):
    web.sql("SELECT jobq.schedule_sql('purge', %s, %s, payload => '[1]')", NEVER, FAILS)
    web.sql("SELECT jobq.grant_queue('sql.purge', 'ops', '{manage}')")
    job = run(web, "purge")
    web.sql("SELECT jobq.schedule_sql('purge', %s, 'SELECT $1 AS fixed', payload => '[2]')", NEVER)
    for screen in f"job/{job}", "overview", "dead":
        page = open_page(screen=screen)
        page.click("Retry")
        dialog = page.get("dialog", "SELECT $1 AS fixed")
        assert "Payload: [2]" in dialog.text and "repeats whatever it has" in dialog.text
        check_screen(page, f"command-retry-{screen[:3]}")
        assert web.sql("SELECT state FROM jobq.job(%s)", job) == [("dead",)]
    page.click("Retry 1 job", page.get("dialog"))
    wait_for_job(web, job, "state = 'completed'")


def test_a_past_run_can_be_run_again_once(web, open_page):
    web.sql("GRANT USAGE ON SCHEMA jobq TO app")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.create_queue TO app; SET ROLE app")
    web.sql("SELECT jobq.schedule_sql('day', %s, %s)", NEVER, WAITS)
    job = run(web, "day")
    web.sql(f"RESET ROLE; SELECT pg_advisory_lock({LOCK})")
    [(before,)] = web.sql("SELECT jobq.clock()::text")
    page = open_page("app", "schedules/day")
    check_screen(page, "command-runs")
    page.confirm("Run again")
    page.wait_for_text("Enqueued job")
    request = {"job_id": job, "name": "day", "seen": {"state": "completed"}}
    session = web.sign_in("app")
    assert "in the meantime" in str(web.call("rerun", request | {"as_of": before}, session))
    assert "Wait for that job to finish" in str(web.call("rerun", request, session))


def test_a_one_off_command_is_shown_and_run_again_once(web, open_page):
    web.sql("GRANT USAGE ON SCHEMA jobq TO app")
    web.sql("GRANT EXECUTE ON FUNCTION jobq.create_queue TO app; SET ROLE app")
    [(job,)] = web.sql("SELECT jobq.enqueue_sql(%s)", "SELECT 'pwd=hunter2'")
    wait_for_job(web, job, "state = 'completed'")
    page = open_page("app", f"job/{job}")
    page.click("Run again")
    dialog = page.get("dialog", "pwd=•••")
    check_screen(page, "command-rerun")
    page.click("Show", dialog)
    page.get("dialog", "pwd=hunter2")
    web.sql("SELECT jobq.rerun(%s)", job)
    web.sql("RESET ROLE")
    page.click("Run again", dialog)
    page.wait_for_text("someone has enqueued the same command in the meantime")
