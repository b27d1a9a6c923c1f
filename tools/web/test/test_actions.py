"""Runs every action with a double click, and with its target changed behind the user's back.

The changes include a second operator's actions, which take the target through a whole run, round or
pause and leave it looking as it did.
"""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import psycopg
import pytest
from browser import until
from pictures import maybe_take_pictures

# In the SQL below, {q} is a queue that only one run uses, and {job} is its first job.
FIRST_JOB = "SELECT min(job_id) FROM jobq.jobs WHERE queue = '{q}'"
READY = "SELECT jobq.enqueue('{q}', '1', group_key => 'g');"
DELAYED = "SELECT jobq.enqueue('{q}', '1', delay => '1 day');"
CLAIM = " FROM jobq.dequeue('{q}', worker => '{q}', lease => '1 hour');"
START = "SELECT" + CLAIM
COMPLETE = "SELECT jobq.complete(job_id, token)" + CLAIM
FAIL = "SELECT jobq.fail(job_id, token, 'no', retry => false)" + CLAIM
STEP_AND_FAIL = FAIL.replace("SELECT", "SELECT jobq.step(job_id, token, 'a'),")
KEYED = "SELECT jobq.enqueue('{q}', '1', unique_key => 'k');"
# Unlike a rejected job, this one can be retried without a confirmation.
RUN_OUT = (
    "SELECT jobq.alter_job((" + FIRST_JOB + "), max_attempts => 1);"
    "SELECT jobq.fail(job_id, token, 'no')" + CLAIM
)
DEAD = KEYED + RUN_OUT
BLOCKED = 3 * READY + RUN_OUT
RETRYING = READY + "SELECT jobq.fail(job_id, token, 'no', '1 day')" + CLAIM
SCHEDULE = "SELECT jobq.schedule('{q}', '30 2 29 2 *', '{q}');"
WORKER = "SELECT jobq.report_worker('{q}', ARRAY['{q}']);"
LOST = (
    "INSERT INTO jobq_internal.lost_job"
    " SELECT 1, id, now() FROM jobq_internal.queue WHERE name = '{q}';"
)
CANCEL = "SELECT jobq.cancel({job});"
DELETE = "SELECT jobq.delete_jobs(ARRAY[{job}]);"
REDRIVE = "SELECT jobq.redrive('{q}');"
RUN_NOW = "SELECT jobq.run_now(ARRAY[{job}]);"
DIES_AGAIN = REDRIVE + FAIL
FINISH = "SELECT jobq.complete({job}, token) FROM jobq_internal.lease WHERE {job} = ANY (job_ids);"
EDIT = "SELECT jobq.alter_job({job}, '3');"
NEXT_JOB_BLOCKS = "SELECT jobq.unblock_group('{q}', 'g');" + COMPLETE + FAIL
PAUSE_QUEUE = "SELECT jobq.pause_queue('{q}', 'mine');"
PAUSE_GROUP = "SELECT jobq.pause_group('{q}', 'g');"
PAUSE_SCHEDULE = "SELECT jobq.pause_schedule('{q}');"
DRAIN = "SELECT jobq.drain_worker('{q}');"
UNSCHEDULE = "SELECT jobq.unschedule('{q}');"
SUSPEND = "SELECT jobq.suspend(job_id, token, 'paid')" + CLAIM
CLAIM_AND_READ = CLAIM.replace(";", ", jobq.suspend(job_id, token, 'paid');")
SUSPENDED = KEYED + SUSPEND
SIGNAL = "SELECT jobq.signal({job}, 'paid');"
NEXT_ROUND = "SELECT jobq.continue_as_new(job_id, token)" + CLAIM
DELAYED_ROUND = RUN_NOW + "SELECT jobq.continue_as_new(job_id, token, delay => '1 day')" + CLAIM
FAILS_AGAIN = RUN_NOW + "SELECT jobq.fail(job_id, token, 'no', '1 day')" + CLAIM
SNOOZES = RUN_NOW + "SELECT jobq.release(job_id, token, '1 day')" + CLAIM
PAUSED_AGAIN = "SELECT jobq.resume_queue('{q}');" + PAUSE_QUEUE
DEAD_MEMBERS = (
    "SELECT jobq.open_batch('{q}', '1');"
    + 2 * ("SELECT jobq.enqueue('{q}', '2', max_attempts => 1, batch => {job});")
    + 2 * ("SELECT jobq.fail(job_id, token, 'no')" + CLAIM)
)

# Maps a setup to the ways in which a second operator can take it full circle.
CYCLES = {
    DEAD: [DIES_AGAIN],
    KEYED + STEP_AND_FAIL: [DIES_AGAIN],
    DEAD_MEMBERS: [DIES_AGAIN + FAIL],
    BLOCKED: ["SELECT jobq.unblock_group('{q}', 'g');" + FAIL],
    DELAYED: [DELAYED_ROUND, FAILS_AGAIN, SNOOZES],
    RETRYING: [DELAYED_ROUND, FAILS_AGAIN],
    READY: [NEXT_ROUND],
    WORKER + READY: [NEXT_ROUND],
    KEYED + START: [FINISH + KEYED + START],
    SUSPENDED: [
        SIGNAL + "SELECT jobq.continue_as_new(job_id, token)" + CLAIM_AND_READ + SUSPEND,
        SIGNAL + "SELECT jobq.suspend(job_id, token, 'b', any_of => '{{paid}}')" + CLAIM_AND_READ,
    ],
    PAUSE_QUEUE: [PAUSED_AGAIN],
    READY + PAUSE_QUEUE: [PAUSED_AGAIN],
    READY + PAUSE_GROUP: ["SELECT jobq.resume_group('{q}', 'g');" + PAUSE_GROUP],
    SCHEDULE: ["SELECT jobq.run_schedule('{q}');" + COMPLETE],
    SCHEDULE + PAUSE_SCHEDULE: ["SELECT jobq.resume_schedule('{q}');" + PAUSE_SCHEDULE],
}
# After a cycle, these statements must still work. All others must change nothing.
NEVER_STALE = "cancel cancel_job pause_group pause_schedule drain_worker alter_group".split()

# Describes everything that an action can change, as a set of facts such as "ready 1" for the state
# and payload of a job.
FACTS = """
SELECT ARRAY(SELECT concat_ws(' ', state, payload, CASE WHEN outdated THEN 'outdated' END,
        nullif(priority, 1000)) FROM jobq.jobs WHERE queue = '{q}' ORDER BY job_id)
    || ARRAY(SELECT 'step' FROM jobq.steps WHERE queue = '{q}')
    || ARRAY(SELECT status FROM jobq.signals WHERE queue = '{q}')
    || ARRAY(SELECT concat_ws(' ', 'group', nullif(weight, 1),
            regexp_replace(blocked_reason, 'dead job [^;]*', 'blocked'))
        FROM jobq.groups WHERE queue = '{q}' AND (weight > 1 OR blocked_reason IS NOT NULL))
    || ARRAY(SELECT concat_ws(' ', CASE WHEN paused THEN 'paused' ELSE 'limit' END, concurrency,
            pause_reason)
        FROM jobq.queues WHERE queue = '{q}' AND (paused OR concurrency IS NOT NULL))
    || ARRAY(SELECT 'schedule ' || state FROM jobq.schedules WHERE queue = '{q}')
    || ARRAY(SELECT 'lost' FROM jobq_internal.lost_job)
    || ARRAY(SELECT 'draining' FROM jobq_internal.draining_worker WHERE worker = '{q}')
"""

JOB, QUEUE, GROUPS = "job/{job}", "queue/{q}", "groups/queue%3D{q}"
NOTHING = "Nothing was changed."
STALE = {EDIT: "different payload", DIES_AGAIN: "has been retried"}
SAVED = ("Payload saved.", ["delayed 2"])
ASKED = ("Cancellation requested for 1 active job", ["active 1 outdated"])
OTHER_JOBS = "jobs have changed"


@dataclass
class Action:
    """How to run a statement from the dashboard, and what should come of it."""

    statement: str
    setup: str
    screen: str
    buttons: list  # the labels to click, in order
    message: str
    facts: list
    # Maps SQL that changes the target to the message. If the action should still succeed, the value
    # is a pair of the message and the facts. Otherwise, the database must stay as it is.
    changes: dict
    fields: dict = field(default_factory=dict)
    select_all: bool = False

    def outcomes(self):
        """Maps each change, or None for no change, to the outcome that we expect."""
        success = (self.message, self.facts)
        after_cycle = success if self.statement in NEVER_STALE else NOTHING
        if self.statement in ("retry_jobs", "delete_jobs") and not self.select_all:
            after_cycle = "0 jobs. Skipped 1 job."
        cycles = dict.fromkeys(CYCLES.get(self.setup, []), after_cycle)
        return {None: success, **cycles, **self.changes}


# fmt: off
ACTIONS = [
    Action("retry_job", DEAD, JOB, ["Retry"], "Job requeued.", ["ready 1"],
           {CANCEL: "is now outdated", REDRIVE: "is now ready", **STALE}),
    Action("retry_job", KEYED + STEP_AND_FAIL, JOB, ["Run again", "Run again"],
           "Job requeued.", ["ready 1"], {DELETE: "no longer exists", **STALE}),
    Action("retry_job", KEYED + STEP_AND_FAIL, JOB, ["Edit payload", "Save and retry"],
           "Job requeued.", ["ready 2", "step"], STALE, {"Payload": "2"}),
    Action("retry_job", KEYED + STEP_AND_FAIL, JOB,
           ["Edit payload", "Save and run again", "Save and run again"],
           "Job requeued.", ["ready 2"], {}, {"Payload": "2"}),
    Action("retry_job", DEAD + CANCEL, JOB, ["Edit payload", "Save and retry", "Save and retry"],
           "Job requeued.", ["ready 2"], {KEYED: "using its unique key"}, {"Payload": "2"}),
    Action("alter_job", DELAYED, JOB, ["Edit payload", "Save"], "Payload saved.", ["delayed 2"],
           {EDIT: "different payload", FAILS_AGAIN: SAVED, SNOOZES: SAVED}, {"Payload": "2"}),
    Action("alter_job", DELAYED, JOB, ["Reschedule", "Save"], "Job rescheduled.", ["delayed 1 7"],
           {"SELECT jobq.alter_job({job}, priority => 5)": "different priority: 5"},
           {"Priority": "7"}),
    Action("cancel_job", DELAYED, JOB, ["Cancel job", "Cancel job"],
           "Job cancelled.", ["cancelled 1"],
           {RUN_NOW + START: ("Cancellation requested.", ["active 1 outdated"])}),
    Action("cancel_job", READY, JOB, ["Cancel job", "Cancel job"],
           "Job cancelled.", ["cancelled 1"], {FAIL: "is now dead"}),
    Action("delete_job", DEAD, JOB, ["Delete", "Delete"], "Job deleted.", [],
           {REDRIVE: "is now ready", **STALE}),
    Action("run_job_now", RETRYING, GROUPS, ["Run now", "Run now"], "now ready to run", ["ready 1"],
           {RUN_NOW + FAIL: "is now dead"}),
    Action("run_job_now", DELAYED, JOB, ["Run now", "Run now"], "now ready to run", ["ready 1"],
           {DELAYED_ROUND: "is now in round 2"}),
    Action("rerun", READY + COMPLETE, JOB, ["Run again", "Run again"],
           "Enqueued job", ["completed 1", "ready 1"], {DELETE: "no longer exists"}),
    Action("signal", SUSPENDED, JOB,
           ["Send paid", "Send"], "The signal was delivered.", ["ready 1", "signal"],
           {SIGNAL: "no longer waiting for this signal"}),
    Action("close_batch", "SELECT jobq.open_batch('{q}', '1')", JOB, ["Close batch", "Close batch"],
           "Batch closed.", ["ready 1"], {"SELECT jobq.close_batch({job})": NOTHING}),
    Action("unblock_group", BLOCKED, GROUPS, ["Skip job", "Skip job"],
           "no longer blocked", ["dead 1", "ready 1", "ready 1"],
           {NEXT_JOB_BLOCKS: "is now blocked by job",
            "SELECT jobq.unblock_group('{q}', 'g');" + FAIL: "has been retried"}),
    Action("unblock_group", BLOCKED, JOB, ["Retry 1 job"], "Job requeued.", 3 * ["ready 1"],
           {NEXT_JOB_BLOCKS: "is now blocked by job", EDIT: "different payload",
            PAUSE_GROUP: ("still paused", 3 * ["ready 1"] + ["group paused"])}),
    Action("pause_group", READY, GROUPS, ["Pause"], "is paused", ["ready 1", "group paused"],
           {PAUSE_GROUP: "is now paused"}),
    Action("resume_group", READY + PAUSE_GROUP, GROUPS, ["Resume"], "Resumed group", ["ready 1"],
           {"SELECT jobq.resume_group('{q}', 'g')": "is no longer paused"}),
    Action("resume_group", READY + PAUSE_GROUP, JOB, ["Resume"], "Resumed group", ["ready 1"], {}),
    Action("alter_group", READY, GROUPS, ["Edit", "Save"], "Updated group", ["ready 1", "group 5"],
           {"SELECT jobq.alter_group('{q}', 'g', 2)": "different weight"}, {"Weight": "5"}),
    Action("pause_queue", "", QUEUE, ["Pause", "Pause"], "is paused", ["paused why"],
           {PAUSE_QUEUE: "is now paused"}, {"Reason": "why"}),
    Action("resume_queue", PAUSE_QUEUE, QUEUE, ["Resume"], "Resumed queue", [],
           {"SELECT jobq.resume_queue('{q}')": "is no longer paused"}),
    Action("resume_queue", READY + PAUSE_QUEUE, JOB, ["Resume"], "Resumed queue", ["ready 1"], {}),
    Action("resume_queue", PAUSE_QUEUE, "overview", ["Resume"], "Resumed queue", [], {}),
    Action("alter_queue", "", QUEUE, ["Edit limits", "Save"], "Updated the limits", ["limit 5"],
           {"SELECT jobq.alter_queue('{q}', concurrency => 2)":
            "different concurrency: 2. Nothing was changed. To start from the current state"},
           {"Concurrent jobs": "5"}),
    Action("enqueue", "", QUEUE, ["Enqueue", "Enqueue"], "Enqueued job", ["ready {}"],
           {"SELECT jobq.drop_queue('{q}')": "Check that the queue exists"}),
    Action("purge_queue", LOST, "overview", ["Delete records", "Delete records"],
           "Deleted 1 record.", [], {"SELECT jobq.purge_queue('{q}', '{{lost}}')": NOTHING}),
    Action("purge_queue", DELAYED + READY, QUEUE + "/ready", ["Purge", "Purge"],
           "Deleted 1 job.", ["delayed 1"], {KEYED: ("Deleted 2 jobs.", ["delayed 1"])}),
    Action("redrive", DEAD, QUEUE + "/dead", ["Retry 1 job"], "Requeued 1 job.", ["ready 1"],
           {CANCEL: NOTHING}, select_all=True),
    Action("redrive", DEAD, "overview", ["Retry 1 job"], "Requeued 1 job.", ["ready 1"], {}),
    Action("redrive", DEAD_MEMBERS, JOB, ["Retry 2 dead jobs"], "Requeued 2 jobs.",
           ["pending 1", "ready 2", "ready 2"], {}),
    Action("run_now", DELAYED, QUEUE + "/delayed", ["Run 1 job now", "Run 1 job now"],
           "Promoted 1 job", ["ready 1"], {RUN_NOW + FAIL: NOTHING}, select_all=True),
    Action("cancel", READY, QUEUE + "/ready", ["Cancel 1 job", "Cancel 1 job"],
           "Cancelled 1 job.", ["cancelled 1"], {FAIL: NOTHING, START: ASKED}, select_all=True),
    Action("cancel", READY, QUEUE + "/ready/group_key%3Dg", ["Cancel all", "Cancel 1 job"],
           "Cancelled 1 job.", ["cancelled 1"], {START: ASKED}),
    Action("delete_jobs", DEAD, QUEUE + "/dead", ["Delete 1 job", "Delete 1 job"],
           "Deleted 1 job.", [], {}, select_all=True),
    Action("delete_jobs", DEAD, QUEUE + "/dead", ["Delete all", "Delete 1 job"],
           "Deleted 1 job.", [], {REDRIVE: "Deleted 0 jobs."}),
    Action("retry_jobs", DEAD, QUEUE + "/dead", ["Retry all", "Retry 1 job"],
           "1 job.", ["ready 1"], {CANCEL: "0 jobs."}),
    Action("retry_jobs", DEAD, "dead", ["Retry 1 job", "Retry 1 job"], "1 job.", ["ready 1"], {}),
    Action("retry_jobs", RETRYING, "failures", ["Retry all", "Retry 1 job"], "1 job.", ["ready 1"],
           {}),
    Action("run_schedule", SCHEDULE, "schedules/{q}", ["Run now", "Run now"],
           "Enqueued job", ["ready {}", "schedule active"], {UNSCHEDULE: "does not exist"}),
    Action("pause_schedule", SCHEDULE, "schedules/{q}", ["Pause"],
           "is paused", ["schedule disabled"],
           {UNSCHEDULE: "does not exist",
            CYCLES[SCHEDULE][0]: ("is paused", ["completed {}", "schedule disabled"])}),
    Action("resume_schedule", SCHEDULE + PAUSE_SCHEDULE, "schedules/{q}", ["Resume"],
           "Resumed schedule", ["schedule active"], {UNSCHEDULE: "does not exist"}),
    Action("end_leases", KEYED + START, "workers", ["Requeue 1 job", "Requeue 1 job"],
           "Requeued 1 job.", ["ready 1"],
           {FINISH: NOTHING, READY + START: OTHER_JOBS}),
    Action("drain_worker", WORKER + READY, "workers", ["Drain", "Drain"], "no longer accepting",
           ["ready 1", "draining"],
           {DRAIN: ("no longer accepting", ["ready 1", "draining"]),
            WORKER.replace("])", "], stopped => true)"):
            ("found no running worker", ["ready 1", "draining"])}),
    Action("undrain_worker", WORKER + DRAIN, "workers", ["Resume"], "accepting jobs again", [],
           {"SELECT jobq.undrain_worker('{q}')": NOTHING}),
    Action("start_handlers",
           "SELECT jobq.stop_handlers(), jobq.set_handler('{q}', 'handle');" + KEYED
           + "UPDATE jobq_internal.job SET created = created - interval '1 hour'", "overview",
           ["Start handlers"], "Started in-database handlers.", ["completed 1"],
           {CANCEL + "SELECT jobq.start_handlers()": NOTHING}),
]
# fmt: on

# Records each write request, and holds it until the test calls sendChanges().
HOLD_CHANGES = """
const send = window.realFetch ??= fetch;
const released = new Promise((resolve) => { window.sendChanges = resolve; });
window.changes = [];
window.fetch = async (url, options) => {
    if (options.headers['Idempotency-Key']) {
        changes.push(url);
        await released;
    }
    return send(url, options);
};
"""
MESSAGE = """
return [...document.querySelectorAll('#outcome, #failure, dialog[open] #refusal')]
    .map((e) => e.textContent).join(' ').trim()
"""
CENTER = """
arguments[0].scrollIntoView({ block: 'center' });
const box = arguments[0].getBoundingClientRect();
return { x: box.x + box.width / 2, y: box.y + box.height / 2 };
"""


def run_sql(web, statements, **names):
    """Runs each statement in its own transaction."""
    for statement in filter(None, statements.format(**names).split(";")):
        web.sql(statement)


def click_at(page, point):
    for event in "mousePressed", "mouseReleased":
        page.driver.execute_cdp_cmd(
            "Input.dispatchMouseEvent", {"type": event, "button": "left", "clickCount": 1, **point}
        )


def run_action(web, page, action, queue, change):
    """Double-clicks each button. `change`, if any, runs just before the last click takes effect."""
    script = page.driver.execute_script
    names = {"q": queue}

    def facts():
        return web.sql(FACTS.format(**names))[0][0]

    web.queue(queue, ", on_dead => 'block'", enqueue="ops")
    run_sql(web, action.setup.replace("{job}", f"({FIRST_JOB})"), **names)
    [(names["job"],)] = web.sql(FIRST_JOB.format(**names))
    page.show(web.url, action.screen.format(**names))
    script(HOLD_CHANGES)
    if action.select_all:
        page.get("checkbox", "Select all").click()

    for i, label in enumerate(action.buttons):
        # Let the previous click's timers expire, and keep this one's from doing so.
        script("window.clickTimers?.forEach((f) => f()); window.clickTimers = []")
        if i > 0:
            within = page.get("dialog")
        else:
            within = page.get("row", queue) if action.screen == "workers" else None
        point = script(CENTER, page.get("button", label, within))
        if i == 1:
            for name, text in action.fields.items():
                page.fill(name, text)
        if change and 0 < i == len(action.buttons) - 1:
            run_sql(web, change, **names)
        click_at(page, point)
        click_at(page, point)
    if change and len(action.buttons) == 1:
        run_sql(web, change, **names)

    expected = action.outcomes()[change]
    refused = isinstance(expected, str)
    message, expected_facts = (expected, facts()) if refused else expected
    drawn = script("return document.querySelector('#main').innerText")
    script("sendChanges()")
    shown = until(lambda: script(MESSAGE), "there is no message")
    assert message in shown
    assert refused or not script("return document.querySelector('#failure').textContent"), shown
    if not change and len(action.buttons) == 1:
        # A slow second click lands on whatever has replaced the button.
        until(lambda: script("return document.querySelector('#main').innerText") != drawn, "redraw")
        click_at(page, point)
    # A bulk action sends nothing if its second search finds no jobs.
    assert script("return changes") == [f"api/{action.statement}"] or (
        "0 jobs" in shown and not script("return changes")
    )
    until(lambda: facts() == expected_facts, f"{facts()} did not become {expected_facts}")

    for name, text in action.fields.items() if refused else ():
        assert page.get("textbox", name).get_attribute("value") == text
    script("clickTimers.forEach((f) => f()); window.clickTimers = null")
    page.show(web.url, "events")  # the next action may use the same screen, so leave it first
    web.sql("SELECT jobq.drop_queue(queue, true) FROM jobq.queues")


def test_every_statement_has_an_action():
    source = (Path(__file__).parent.parent / "change.sql").read_text()
    assert set(re.findall(r"^--- (\S+)", source, re.M)) == {
        action.statement for action in ACTIONS if action.changes
    }


def test_a_second_operator_meets_every_action_that_can_go_stale():
    tried = {action.statement for action in ACTIONS if action.setup in CYCLES}
    # These ask for new work or for a setting, or have a target that cannot come full circle.
    assert {action.statement for action in ACTIONS} - tried == {
        "alter_queue",
        "close_batch",
        "enqueue",
        "pause_queue",
        "purge_queue",
        "rerun",
        "start_handlers",
        "undrain_worker",
    }


def test_every_action_runs_once_and_reports_what_happened(web, open_page, request):
    web.sql("CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS ''")
    web.sql(
        "GRANT EXECUTE ON FUNCTION jobq.drain_worker, jobq.undrain_worker, jobq.start_handlers"
        " TO ops"
    )
    page = open_page()
    runs = [(action, change) for action in ACTIONS for change in action.outcomes()]
    if not request.config.getoption("--all-changes"):
        runs = [run for n, run in enumerate(runs) if run[1] is None or n % 5 == 0]
    for n, (action, change) in enumerate(runs):
        print(action.statement, action.buttons, change)
        run_action(web, page, action, f"q{n:03}", change)


@pytest.mark.parametrize("statement", ["cancel_job", "cancel"])
def test_cancel_is_rolled_back_if_the_job_dies_while_it_waits_for_the_lock(web, statement):
    web.queue("mail", ", on_dead => 'block'")
    run_sql(web, 2 * READY, q="mail")
    [lease] = web.sql("SELECT job_id, token FROM jobq.dequeue('mail', lease => '1 hour')")
    request = {"job_id": lease[0], "job_ids": [lease[0]]}
    with ThreadPoolExecutor() as pool, psycopg.connect(dbname=web.database) as worker:
        worker.execute("SELECT jobq.fail(%s, %s, 'no', retry => false)", lease)
        reply = pool.submit(web.call, statement, request, web.sign_in("ops"))
        until(lambda: web.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), "cancel() did not wait")
    assert reply.result()[1]["detail"] == NOTHING
    assert web.sql(FACTS.format(q="mail")) == [(["dead 1", "ready 1", "group blocked"],)]


def test_requeueing_all_jobs_requires_one_that_the_user_saw(web):
    """A worker with a hung job may keep claiming other jobs."""
    web.queue("mail")
    run_sql(web, KEYED + START, q="mail")
    [(as_of,)] = web.sql("SELECT jobq.clock()::text")
    run_sql(web, READY + START, q="mail")
    request = {"worker": "mail", "queue": "*", "as_of": as_of, "all": True}
    session = web.sign_in("ops")
    assert web.call("end_leases", request, session)[0] == 200
    run_sql(web, START, q="mail")
    assert OTHER_JOBS in web.call("end_leases", request, session)[1]["message"]


def test_run_again_warns_about_unfinished_children(web, open_page):
    web.queue("mail")
    web.queue("parts")
    run_sql(web, KEYED, q="mail")
    [lease] = web.sql("SELECT job_id, token FROM jobq.dequeue('mail')")
    children = json.dumps(4 * [{"queue": "parts"}])
    web.sql("SELECT jobq.spawn(%s, %s, 'jobq.children:parts', %s)", *lease, children)
    run_sql(web, 2 * FAIL, q="parts")
    web.sql("SELECT jobq.fail(%s, %s, 'no', retry => false)", *lease)
    page = open_page(screen=f"job/{lease[0]}")
    assert "primary" in page.get("button", "Retry 2 dead jobs").get_attribute("class")
    assert "primary" not in page.get("button", "Retry 1 job").get_attribute("class")
    page.click("Run again")
    page.get("dialog", "2 unfinished child jobs, which will keep running")
    maybe_take_pictures(page, "run-again")


def test_payload_dialog_warns_and_keeps_the_edit_until_it_is_saved(web, open_page):
    web.queue("mail")
    run_sql(web, KEYED + STEP_AND_FAIL, q="mail")
    [(job,)] = web.sql("SELECT job_id FROM jobq.jobs")
    web.sql(CANCEL.format(job=job))
    page = open_page(screen=f"job/{job}")
    maybe_take_pictures(page, "dead-workflow")
    page.click("Edit payload")
    dialog = page.get("dialog", "keep their results from the old payload")
    page.fill("Payload", "2")
    maybe_take_pictures(page, "edit-payload")
    page.click("Save and retry")
    page.click("Back", page.get("dialog", "is outdated. Retry it anyway?"))

    page.driver.execute_script("window.realFetch = fetch; fetch = () => Promise.reject()")
    page.click("Save", dialog)
    page.get("alert", "jobq-web is not responding.", dialog)
    assert page.accessibility_violations() == []
    page.driver.execute_script("fetch = realFetch")
    page.click("Save", dialog)
    page.wait_for_text("Payload saved.")
    assert web.sql("SELECT state, payload FROM jobq.jobs") == [("dead", 2)]


def test_run_again_is_not_offered_for_a_batch_callback(web, open_page):
    web.queue("mail", enqueue="ops")
    [(callback,)] = web.sql("SELECT jobq.open_batch('mail')")
    web.sql(CANCEL.format(job=callback))
    page = open_page(screen=f"job/{callback}")
    assert page.find_all("button", "Delete") and not page.find_all("button", "Run again")


def test_retrying_groups_and_exact_run_times_are_shown_and_errors_can_be_dismissed(web, open_page):
    web.queue("mail")
    run_sql(web, RETRYING, q="mail")
    web.sql("SELECT jobq.enqueue('mail', group_key => 'fine')")
    web.sql("SELECT jobq.schedule('leap', '30 2 29 2 *', 'mail', timezone => 'Asia/Tokyo')")
    page = open_page(screen="groups")
    maybe_take_pictures(page, "retrying-group")
    page.select_option("Status", "Retrying")
    page.click("Find")
    page.wait_until_gone("row", "fine")
    page.click("Run now", page.get("row", "Retrying"))
    assert "batch" not in page.get("dialog").text

    page = open_page("ops", "schedules/leap")
    page.set_viewport(390, "light")
    page.wait_for_text("-02-29 02:30:00 Asia/Tokyo")
    page.driver.execute_script("fetch = () => Promise.reject()")
    page.click("Pause")
    page.get("alert", "may or may not")
    maybe_take_pictures(page, "schedule")
    page.click("Dismiss")
    page.wait_until_gone("alert", "may or may not")
    web.sql("SELECT jobq.pause_schedule('leap')")
    assert "Asia/Tokyo" in open_page(screen="schedules").get("row", "Paused").text
