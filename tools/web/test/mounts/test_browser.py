"""Loads the mounted dashboard in Chromium."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from application import READER, WRITER, receive
from browser import until


class EmptyPage(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.end_headers()


def open_as(app, page, user):
    """Opens the dashboard without a trailing slash, as users do. Returns the final URL."""
    page.open("about:blank")
    page.clear_cookies()
    page.set_cookie(app.origin, user["Cookie"])
    page.log()
    page.open(f"{app.origin}/admin/jobs")
    page.get("row", "mail")
    return page.driver.current_url


# One mount for each kind of web server. The database driver makes no difference to the browser.
@pytest.mark.mounts("express5", "fetch", "asgi-url", "django-wsgi", "go-pgx")
def test_dashboard_works_in_a_browser_until_the_login_expires(app, page):
    url = open_as(app, page, WRITER)
    page.click("Pause")
    until(lambda: app.sql("SELECT bool_or(paused) FROM jobq.queues"), "the queue is not paused")
    app.sql("SELECT jobq.resume_queue('mail')")
    page.show(url, f"job/{app.dead_job}")
    page.wait_for_text("<img src=x onerror=alert(1)>")
    page.wait_for_text("<b>confidential</b>")
    page.get("button", "Retry")
    page.click("Ada")
    page.get("combobox", "Time zone")
    assert not page.find_all("button", "Sign out")
    assert page.log() == []

    page.clear_cookies()
    page.get("alert", "Your login has expired")
    assert not page.find_all("textbox", "Password")
    page.set_cookie(app.origin, READER["Cookie"])
    page.get("button", "Grace")


@pytest.mark.mounts("asgi-url")
def test_outage_keeps_an_open_dialog_and_a_reload_recovers(app, page):
    url = open_as(app, page, WRITER)
    page.show(url, f"job/{app.dead_job}")
    page.click("Edit payload")
    page.fill("Payload", "typed")
    page.set_cookie(app.origin, "user=throws")
    page.get("alert", "The database is busy or unreachable")
    page.clear_cookies()
    page.get("alert", "Your login has expired")
    page.set_cookie(app.origin, WRITER["Cookie"])
    page.wait_until_gone("alert", "Showing data from")
    assert page.get("textbox", "Payload").get_property("value") == "typed"

    page.set_cookie(app.origin, "user=throws")
    page.driver.refresh()
    page.wait_for_text("This page reloads")
    page.set_cookie(app.origin, WRITER["Cookie"])
    page.get("button", "Edit payload")


@pytest.mark.mounts("django-wsgi")
def test_waiting_for_a_connection_is_reported_before_it_times_out(app, page):
    open_as(app, page, WRITER)
    with app.blocking_hold_calls():
        holders = [app.send("/hold") for _ in range(4)]
        page.get("alert", "No response yet. The database is busy or unreachable.")
    for client in holders:
        receive(client, 200)
    page.wait_until_gone("alert", "busy or unreachable")


@pytest.mark.mounts("express5")
def test_read_only_users_see_no_action_buttons(app, page):
    url = open_as(app, page, READER)
    page.get("button", "Grace")
    assert not page.find_all("button", "Pause") and not page.find_all("button", "Retry")
    page.show(url, f"job/{app.dead_job}")
    assert not page.find_all("button", "Delete") and not page.find_all("button", "Retry")


@pytest.mark.mounts("express5")
def test_rejection_by_login_middleware_is_shown_as_an_expired_login(app, page):
    for login in "401", "/login", f"http://localhost:{app.port}/login":
        open_as(app, page, WRITER)
        page.set_cookie(app.origin, f"login={login}")
        page.get("alert", "Your login has expired")


@pytest.mark.mounts("express5", "asgi-url")
def test_cross_origin_fetch_is_rejected_even_with_cors_enabled(app, page):
    before = app.job_count()
    open_as(app, page, WRITER)
    # A different port is a different origin, but shares the same cookies.
    with ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            page.open(f"http://127.0.0.1:{server.server_port}/")
        finally:
            server.shutdown()
    text = page.driver.execute_script(
        """return fetch(arguments[0], { method: 'POST', body: '{"queue": "mail"}',
            credentials: 'include', headers: { 'Jobq-Token': 'none' } }).then(r => r.text())""",
        f"{app.origin}/admin/jobs/api/enqueue",
    )
    assert "Cross-origin" in text and app.job_count() == before
