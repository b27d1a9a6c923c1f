"""Tests that screens notice an outage, and recover from it or from a missing grant."""

from browser import until

FAIL_REQUESTS = """
window.realFetch ??= fetch;
window.fetch = arguments[0] ? () => Promise.reject(new TypeError('offline')) : window.realFetch;
"""
# Makes every query seem to take a second, which delays the next refresh by minutes.
SLOW_QUERIES = """
const [get, realFetch] = [Headers.prototype.get, fetch];
Headers.prototype.get = function (name) {
    return name === 'Server-Timing' ? 'db;dur=1000' : get.call(this, name);
};
window.requests = [];
window.fetch = (url, options) => (requests.push(url), realFetch(url, options));
"""


def test_search_recovers_after_an_outage(web, open_page):
    web.queue("mail")
    page = open_page()
    page.driver.execute_script(FAIL_REQUESTS, True)
    page.driver.get(f"{web.url}#search/mail")
    page.wait_for_text("is not responding")
    page.driver.execute_script(FAIL_REQUESTS, False)
    page.wait_for_text("1 result")


def test_a_refused_screen_recovers_after_a_grant(web, open_page):
    web.queue("mail")
    page = open_page("stranger")
    page.wait_for_text("permission denied")
    web.sql("SELECT jobq.grant_queue('mail', 'stranger', '{read}')")
    page.get("row", "mail")


def test_an_outage_shows_between_slow_refreshes(web, open_page):
    web.queue("mail")
    page = open_page()
    page.driver.execute_script(SLOW_QUERIES)
    until(lambda: page.driver.execute_script("return requests.at(-2)") == "api/ping", "no pings")
    page.driver.execute_script(FAIL_REQUESTS, True)
    page.wait_for_text("is not responding")
