"""Tests what a tab does when its session is replaced or its queue disappears."""

import pytest
from pictures import maybe_take_pictures


def test_tab_adopts_the_session_that_another_tab_started(web, open_page):
    web.queue("mail", enqueue="ops")
    page = open_page(screen="queue/mail")
    page.click("Enqueue")
    page.fill("Payload JSON", '"typed"')
    page.set_cookie(web.url, web.sign_in("ops")["Cookie"])
    web.sql("SELECT jobq.enqueue('mail', name => 'after-sign-in')")
    page.wait_for_text("after-sign-in")
    page.click("Enqueue", page.get("dialog"))
    page.wait_for_text('"typed"')

    page.set_cookie(web.url, web.sign_in("app")["Cookie"])
    page.get("button", "app")


def test_sign_in_form_mentions_a_lost_connection(web, open_page):
    web.queue("mail")
    page = open_page(screen="queue/mail")
    ours = "usename = 'ops' AND datname = current_database()"
    web.sql(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {ours}")
    page.wait_for_text("The database connection was lost, or your session has ended.")
    maybe_take_pictures(page, "lost-connection")


@pytest.mark.parametrize("queues", [["mail"], ["mail", "other"]])
def test_dropped_queue_is_not_reported_as_a_missing_grant(web, open_page, queues):
    for queue in queues:
        web.queue(queue)
    page = open_page(screen="queue/mail")
    web.sql("SELECT jobq.drop_queue('mail')")
    page.wait_for_text('The queue "mail" is no longer available.')
    assert "grant_queue" not in page.text()
    maybe_take_pictures(page, "dropped-queue")
    page.driver.refresh()
    page.wait_for_text('The queue "mail" does not exist, or your role has no access to it.')
