"""Tests that links and bulk actions cover exactly the jobs counted, and that addresses work."""

import os
import re

from browser import until
from helpers import add_dead_jobs
from selenium.webdriver.common.keys import Keys

# Each job's payload says which problem it belongs to. Healthy jobs share their names and queues.
SCENE = """
CREATE PROCEDURE add(queue text, tag text, name text, jobs int, action text = NULL,
    batch bigint = NULL, group_key text = NULL, delay interval = NULL) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM jobq.enqueue(queue, to_jsonb(tag), name, batch => batch, group_key => group_key,
        delay => delay) FROM generate_series(1, jobs);
    COMMIT;
    IF action IS NOT NULL THEN
        EXECUTE format('SELECT count(jobq.%s) FROM jobq.dequeue($1, $2)', action) USING queue, jobs;
    END IF;
END $$
"""
COMPLETE = "complete(job_id, token)"
RETRY = "fail(job_id, token, 'busy', '0')"

# Returns each link to a job list, with its text, the text of its row, and the row's heading.
LIST_LINKS = """
return [...document.querySelectorAll('#main a')]
    .filter(a => /^#(queue\\/[^/]+|members|failures)\\//.test(a.hash) && a.checkVisibility())
    .map(a => [a.hash.slice(1), a.innerText.trim(), a.closest('li, tr, .reason')?.innerText ?? '']);
"""
LISTED = """
const list = document.querySelector('[data-key=jobs], [data-key=Jobs]')
    ?? document.querySelector('#main .panel');
return [[...list.querySelectorAll('tbody tr')].map(row => Number(row.dataset.key)),
    list.dataset.key === 'Jobs' || list.getBoundingClientRect().top < innerHeight - 150];
"""


def die(error):
    return f"fail(job_id, token, E'{error}', retry => false)"


def release(lacking):
    return f"release(job_id, token, '1 hour', {lacking} => true)"


def build_scene(web):
    """Returns the IDs of two batches, whose members are in the same two queues."""
    for queue in "mail", "photos", "thumbs", "orders", "sync", "idle":
        web.queue(queue)
    web.sql(SCENE)

    def add(queue, tag, name, jobs, action=None, batch=None, group=None, delay=None):
        call = "CALL add(%s, %s, %s, %s::int, %s, %s, %s, %s)"
        web.sql(call, queue, tag, name, jobs, action, batch, group, delay)

    for name in "export", None:
        add("mail", "healthy", name, 3, COMPLETE)
        unhandled = f"has a handler for {name or 'unnamed'}"
        add("mail", unhandled, name, 1, delay="1 day")
        add("mail", unhandled, name, 2, release("no_handler"))
    add("mail", "begin the transaction", "import", 2, release("no_transaction"))
    add("mail", "healthy", "import", 1, "release(job_id, token, '1 hour')")

    add("orders", "healthy", "ship", 1, die("no stock"), group="blocked")
    add("orders", "healthy", "ship", 1, die("no stock"))
    web.sql("SELECT jobq.cancel(max(job_id)) FROM jobq.dead_letters")
    add("orders", "5 jobs in orders", "ship", 5, die("no stock"))
    add("orders", "4 jobs in orders", "ship", 4, die(""))
    add("orders", "various errors", "ship", 2, die("\\nno address"))
    add("orders", "various errors", "ship", 1, die("no card"))

    add("sync", "healthy", "sync", 1, COMPLETE, group="shop")
    add("sync", "healthy", "sync", 1, delay="1 day")
    add("sync", "keep failing", "sync", 1, RETRY, group="shop")
    for backoff in "0", "9 hours":
        web.sql("SELECT jobq.fail(job_id, token, 'busy', %s) FROM jobq.dequeue('sync')", backoff)
    add("sync", "a failing job", "sync", 2, group="shop")

    add("sync", "healthy", "sync", 1, group="shop", delay="1 day")
    add("sync", "keep failing", "sync", 1, "fail(job_id, token, 'busy', '9 hours')", group="alone")

    web.queue("video", ", group_concurrency => 2")
    add("video", "healthy", "encode", 1, COMPLETE, group="studio")
    add("video", "healthy", "encode", 4, group="studio")
    web.sql(
        "SELECT jobq.fail(job_id, token, 'busy', '0') FROM jobq.dequeue('video', worker => 'a')"
    )
    for worker in "a", "b":
        web.sql("SELECT jobq.dequeue('video', worker => %s, lease => '1 hour')", worker)

    batches = [web.sql("SELECT jobq.open_batch('idle')")[0][0] for _ in range(2)]
    for batch in batches:
        for queue in "photos", "thumbs":
            add(queue, f"jobs in {queue} failed", "resize", 2, die("too big"), batch)
            add(queue, "healthy", "resize", 1, COMPLETE, batch)
            add(queue, "healthy", "resize", 1, batch=batch, delay="1 day")
        web.sql("SELECT jobq.close_batch(%s)", batch)
    age = "UPDATE jobq_internal.job SET created = created - interval '1 hour'"
    web.sql(f"{age} WHERE name IS DISTINCT FROM 'encode'")
    web.sql("UPDATE jobq_internal.failure SET at = at - interval '1 hour' WHERE worker IS NULL")
    web.sql("SELECT jobq.schedule('nightly', '30 2 29 2 *', 'idle'), jobq.run_schedule('nightly')")
    return batches


def expected_jobs(web, screen, text, row):
    """Returns the jobs that a link stands for, judging only by the screen that it is on."""

    def jobs(condition, *values):
        return {
            job for (job,) in web.sql(f"SELECT job_id FROM jobq.jobs WHERE {condition}", *values)
        }

    place = screen.partition("/")[2]
    if text == "View jobs":
        return jobs("strpos(%s, payload #>> '{}') > 0", row)
    if screen == "groups":
        in_line = jobs("group_key = %s AND state <> 'dead' AND group_seq IS NOT NULL", text)
        [(count,)] = web.sql("SELECT jobs FROM jobq.groups WHERE group_key = %s", text)
        assert len(in_line) == count
        return in_line
    failed = "job_id IN (SELECT job_id FROM jobq.failures WHERE {})"
    if screen == "workers":
        held = "state = 'active' AND worker = %s"
        return jobs(failed.format("worker = %s") if text.isdigit() else held, row.split()[0])
    if screen.startswith("failures/"):
        return jobs(failed.format("queue = 'video' AND %s IN (error, name, worker)"), text)
    if screen.startswith("job/"):
        members = "job_id IN (SELECT job_id FROM jobq.members(%s))"
        return jobs(f"{members} AND state = %s", int(place), text.split()[1])
    if screen == "dead":
        dead = "job_id IN (SELECT job_id FROM jobq.dead_letters WHERE %s ~ queue AND %s"
        if text in {queue for (queue,) in web.sql("SELECT queue FROM jobq.queues")}:
            return jobs("state = 'dead' AND queue = %s", text)
        error = text.replace("(no error message)", "")
        return jobs(f"{dead} = ltrim(last_error, E'\\n'))", row, error)
    if not row:
        return jobs("queue = %s AND %s IN ('all', state)", place, text.split()[0].lower())
    name = "coalesce(name, '(no name)') = %s"
    return jobs(f"{name} AND %s ~ queue", text, place or row)


def look_at(page, name):
    for width in (1280, 390) if os.environ["PICTURES"] else ():
        page.set_viewport(width, "light")
        page.driver.execute_script("document.querySelector('[data-key=jobs]')?.scrollIntoView()")
        page.screenshot(f"{os.environ['PICTURES']}/{name}-{width}.png")
        page.set_viewport(1360, "light")


def test_every_link_lists_the_jobs_that_it_counted(web, open_page):
    batches = build_scene(web)
    page = open_page()
    page.click("Show all")
    problems = 0
    screens = "overview", "dead", "queue/mail", "groups", "workers", "failures/queue%3Dvideo"
    for screen in *screens, "schedules", *(f"job/{batch}" for batch in batches):
        page.show(web.url, screen)
        links = page.driver.execute_script(LIST_LINKS)
        assert bool(links) == (screen != "schedules"), screen
        for address, text, row in links:
            expected = expected_jobs(web, screen, text, row)
            page.show(web.url, address)
            listed, in_view = page.driver.execute_script(LISTED)
            assert (sorted(listed), in_view) == (sorted(expected), True), (screen, text, row)
            is_problem = text == "View jobs"
            problems += is_problem and screen == "overview"
            if is_problem:
                count = re.search(r"(\d+)\+? jobs? (?:in|waiting)", row)
            else:
                count = re.search(r"^(\d+) |\s(\d+)$", text)
            if screen == "workers":
                count = re.search(r"^(\d+)$", text)
            assert not count or int(count[count.lastindex]) == len(listed), (screen, text, row)
            if "no_transaction" in address or address.startswith("members/"):
                look_at(page, address.split("/")[0])
    assert problems == 10

    page.show(web.url, f"members/{batches[0]}/dead")
    assert page.accessibility_violations() == []
    page.click("Retry all")
    page.click("Retry 4 jobs")
    page.wait_for_text("Retried 4 jobs.")
    assert [web.sql("SELECT dead FROM jobq.batch(%s)", b) for b in batches] == [[(0,)], [(4,)]]


def test_bulk_retry_touches_only_confirmed_jobs_that_still_match_once_each(web, open_page):
    """Each job dies again as soon as it is retried, before the next batch is sent."""
    web.queue("mail")
    add_dead_jobs(web, 1200, "no stock")
    page = open_page(screen="dead")
    look_at(page, "dead")
    page.driver.execute_script("""
        const send = fetch;
        window.fetch = async (url, options) => {
            const response = await send(url, options);
            if (url === 'api/retry_jobs') await new Promise(resume => window.resume = resume);
            return response;
        };
        """)
    page.click("Retry all jobs")
    page.get("heading", "Retry 1,200 jobs?")
    web.sql("SELECT jobq.redrive('mail', max_jobs => 1)")
    add_dead_jobs(web, 0, "no address")
    add_dead_jobs(web, 5, "no stock", "late")
    page.click("Retry 1,200 jobs", page.get("dialog"))
    retried = []
    for _ in range(3):
        until(lambda: page.driver.execute_script("return 'resume' in window"), "no batch was sent")
        retried += web.sql("SELECT job_id, name FROM jobq.jobs WHERE state = 'ready'")
        add_dead_jobs(web, 0, "no stock")
        page.driver.execute_script("resume(); delete window.resume")
    page.wait_for_text("Retried 1,199 jobs. Skipped 1 job.")
    assert len(retried) == len(set(retried)) == 1199 and {name for _, name in retried} == {None}


def test_search_finds_finished_keys_and_bad_addresses_replace_the_screen(web, open_page):
    web.queue("mail")
    url = "https://example.org/" + "a" * 300
    page = open_page(screen="search/key-completed")
    page.wait_for_text("0 results")
    for state, action in ("completed", COMPLETE), ("dead", die("no")):
        enqueue = "SELECT jobq.enqueue('mail', to_jsonb(%s::text), unique_key => %s)"
        [(job,)] = web.sql(enqueue, url, f"key-{state}")
        web.sql(f"SELECT jobq.{action} FROM jobq.dequeue('mail')")
    page.fill("Search", "key-completed" + Keys.ENTER)
    page.get("row", "Completed")
    page.fill("Search", url + Keys.ENTER)
    page.wait_for_text("2 results")

    web.sql("SELECT jobq.enqueue('mail', unique_key => 'key-token=hunter2', unique_for => '1 day')")
    web.sql(f"SELECT jobq.{COMPLETE} FROM jobq.dequeue('mail')")
    page.show(web.url, "search/key-")
    page.get("row", "key-dead")
    page.get("row", "key-token=•••")
    look_at(page, "search")

    for address, words in {
        "job/12x": "Job not found",
        "members/99999999999999999999": "Job not found",
        "members/1": "Not found",
        "queue/100%": 'queue "100%"',
        "queue/mail/bogus": "Invalid address",
        "search/100%": "Search: 100%",
    }.items():
        page.show(web.url, f"job/{job}")
        page.show(web.url, address)
        page.wait_for_text(words)
        assert not page.find_all("button", "Retry")
