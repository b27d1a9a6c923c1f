"""Loads the mounted dashboard in Chromium."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from application import READER, WRITER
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
