"""Tests what the screens say about the jobs that depend on another job."""

from helpers import add_dead_jobs
from pictures import maybe_take_pictures


def test_cancel_counts_the_members_of_nested_batches(web, open_page):
    web.queue("mail")
    [(outer,)] = web.sql("SELECT jobq.open_batch('mail')")
    [(inner,)] = web.sql("SELECT jobq.open_batch('mail', batch => %s)", outer)
    web.sql("SELECT jobq.enqueue('mail', batch => %s) FROM generate_series(1, 200)", inner)
    page = open_page(screen=f"job/{outer}")
    page.click("Cancel job and children")
    page.get("dialog", f"Cancel job {outer} and 201 child jobs?")


def test_a_job_that_waits_for_a_dead_one_is_linked(web, open_page):
    web.queue("mail")
    add_dead_jobs(web, 1, "boom")
    [(waiting,)] = web.sql("SELECT jobq.enqueue('mail', after => ARRAY[job_id]) FROM jobq.jobs")
    page = open_page()
    assert page.get("link", "1 job waiting").get_attribute("href").endswith(f"#job/{waiting}")


def test_phones_tell_dead_members_apart_and_keep_headings_whole(web, open_page):
    web.queue("mail")
    [(batch,)] = web.sql("SELECT jobq.open_batch('mail')")
    payloads = '[{"to": "ada"}, {"to": "bob"}]'
    web.sql("SELECT jobq.enqueue_many('mail', %s, batch => %s)", payloads, batch)
    add_dead_jobs(web, 0, "refused")
    for n in range(6):
        web.queue(f"q{n}")
        add_dead_jobs(web, 1, "boom", queue=f"q{n}")
    page = open_page(screen=f"members/{batch}/dead")
    maybe_take_pictures(page, "dead-members")
    page.set_viewport(320, "light")
    assert "refused" in page.get("row", '"to": "bob"').text
    page.show(web.url, "overview")
    heading = page.get("heading", "Needs attention")
    assert heading.find_element("xpath", "following-sibling::p").size["height"] < 50
    maybe_take_pictures(page, "many-problems")


def test_a_field_search_looks_inside_lists(web):
    web.queue("mail")
    payloads = '[{"ids": [501, 7]}, {"ids": 501}, {"ids": [5010]}, {"args": [4711]}, {"body": [[4711], {}]}]'
    web.sql("SELECT jobq.enqueue_many('mail', %s)", payloads)
    count = "SELECT count(job_id) FROM jobq._list_jobs('mail', has_fields => %s)"
    for fields, jobs in ('{"ids": "501"}', 2), ('{"ids.1": "7"}', 1), ('{"args": "4711"}', 2):
        assert web.sql(count, fields) == [(jobs,)]


def test_a_member_that_the_role_cannot_read_does_not_prevent_a_cancel(web, open_page):
    web.queue("mail")
    [(batch, _)] = web.sql("SELECT jobq.open_batch('mail'), jobq.create_queue('other')")
    web.sql("SELECT jobq.enqueue('other', batch => %s)", batch)
    page = open_page(screen=f"job/{batch}")
    page.confirm("Cancel job")
    page.wait_for_text("Job cancelled.")


def test_dead_jobs_do_not_hide_why_others_wait(web, open_page):
    web.queue("mail")
    add_dead_jobs(web, 1, "boom")
    web.sql("SELECT jobq.enqueue('mail')")
    page = open_page(screen="queue/mail")
    page.wait_for_text("failed permanently")
    page.wait_for_text("Ready jobs are waiting for a worker")
    maybe_take_pictures(page, "queue-with-dead-jobs")
