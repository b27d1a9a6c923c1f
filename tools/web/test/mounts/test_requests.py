"""Checks that every mount handles valid and malicious HTTP requests in the same way."""

import base64
import hashlib
import json
import re
from urllib.parse import urljoin

import pytest
from application import HERE, INSERT, READER, as_user, receive, run_as_superuser
from browser import until

MAIL = {"queue": "mail"}


def statement_names(file):
    return re.findall(r"^--- (\S+)", (HERE.parents[1] / file).read_text(), re.M)


def assert_recovered(app):
    """Checks that no transaction is left open, and that the mount can use both connections."""
    until(
        lambda: all(receive(app.send("api/queues", {})).status == 200 for _ in range(5)),
        "the mount did not recover",
    )
    with app.blocking_hold_calls():
        clients = [app.send("api/hold", {}) for _ in range(2)]
        app.wait_until_blocked(2)
    for client in clients:
        receive(client, 200)
    until(lambda: app.sessions("state <> 'idle'") == 0, "a transaction is still open")


def test_misconfigured_database_is_reported_with_a_remedy(setup_errors):
    assert {response.status for response in setup_errors.values()} == {503}
    assert "CREATE EXTENSION jobq" in setup_errors["no_extension"].text
    assert "grant_queue" in setup_errors["no_grant"].json["hint"]


def test_responses_have_caching_and_security_headers(app):
    file = app.expect(200, "app.js?v=1")
    assert file.text == (HERE.parents[1] / "page/app.js").read_text()
    assert file.headers["Content-Type"] == "text/javascript; charset=utf-8"
    assert file.headers["Cache-Control"] == "private, no-cache"
    app.expect(304, "app.js", None, {"If-None-Match": "W/" + file.headers["ETag"]})
    app.expect(200, "app.js", None, {}, "HEAD")
    rows = app.expect(200, "api/queues", {})
    assert rows.headers["Cache-Control"] == "no-store"
    assert rows.headers["Server-Timing"].startswith("db;dur=")
    for response in file, rows, app.expect(200, "index.html"):
        (policy,) = response.headers.get_all("Content-Security-Policy")
        assert "trusted-types 'none'" in policy and "frame-ancestors 'none'" in policy
        assert response.headers["X-Content-Type-Options"] == "nosniff"
        assert "Set-Cookie" not in response.headers


# The Python frameworks add the slash themselves.
@pytest.mark.mounts("express", "fetch", "go")
def test_redirect_keeps_a_proxy_prefix(app):
    location = app.expect(302, "/admin/jobs?a=/b").headers["Location"]
    assert urljoin(urljoin("/proxy/admin/jobs", location), "app.js") == "/proxy/admin/jobs/app.js"


def test_access_is_denied_unless_authorize_returns_a_valid_user(app):
    before = app.job_count()
    users = [None, False, True, "write", ["Ada", "write"], {}, {"name": "Ada"}]
    users += [{"name": name, "access": "write"} for name in ("", 7, None)]
    users += [
        {"name": "Ada", "access": access} for access in ("admin", True, ["write"], "__proto__")
    ]
    for headers in *map(as_user, users), {"Cookie": None}:
        assert app.expect(403, "api/enqueue", MAIL, headers).json["code"] == "28000"
        assert app.expect(403, "app.js", None, headers).text.startswith("Access denied.")
    assert app.job_count() == before


@pytest.mark.mounts("django", "express")
def test_other_errors_for_a_denied_user_are_not_an_outage(app):
    app.expect(403, "index.html", None, {"Cookie": "user=denied"})


@pytest.mark.mounts("asgi", "express")
def test_a_redirect_from_authorize_is_not_an_outage(app):
    headers = {"Cookie": "user=redirected"}
    assert app.expect(403, "api/me", {}, headers).json["code"] == "28000"
    page = receive(app.send("index.html", None, headers))
    assert (page.status, page.headers.get("Location")) in ((302, "/login"), (403, None))


def test_failing_authorize_is_reported_as_an_outage(app):
    before, headers = app.job_count(), {"Cookie": "user=throws"}
    assert app.expect(503, "api/enqueue", MAIL, headers).json["code"] == "08006"
    page = app.expect(503, "index.html", None, headers)
    script = re.search("unreachable.*sign in first.*<script>(.*reload.*)</script>", page.text)[1]
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    assert f"script-src 'sha256-{digest}'" in page.headers["Content-Security-Policy"]
    assert '"color-scheme" content="light dark"' in page.text
    assert app.job_count() == before
    assert "authorize failed" in app.log()


def test_pause_names_the_user_and_the_role(app):
    is_utf8 = app.sql("SHOW server_encoding") == "UTF8"
    for name, recorded in ("Ada", '"Ada"'), ("李", '"李"' if is_utf8 else "a dashboard user"):
        app.expect(200, "api/pause_queue", MAIL, as_user({"name": name, "access": "write"}))
        paused_by = app.sql("SELECT paused_by FROM jobq.queues WHERE paused")
        app.sql("SELECT jobq.resume_queue('mail')")
        assert paused_by == f"{recorded} via role app"


def test_read_only_users_cannot_make_changes(app):
    me = app.expect(200, "api/me", {}, READER).json
    assert me["user"] == {"name": "Grace", "access": "read"}
    assert set(me["needs"]) == set(statement_names("read.sql"))
    assert set(app.expect(200, "api/me", {}).json["needs"]) > set(statement_names("change.sql"))
    for name in statement_names("change.sql"):
        assert "read-only access" in app.expect(403, f"api/{name}", MAIL, READER).text


def test_every_statement_is_compatible_with_the_driver(app):
    for name in statement_names("read.sql") + statement_names("change.sql"):
        response = receive(app.send(f"api/{name}", {}))
        code = response.json.get("code", "")
        assert response.status == 200 or code.startswith(("22", "42501", "42704", "55000")), (
            name,
            response.text,
        )


def test_read_endpoints_use_a_read_only_transaction(app):
    app.add_statement("write", "1", "queues", INSERT)
    assert app.expect(403, "api/write", {}).json["code"] == "25006"


def test_database_privileges_apply(app):
    assert [row["queue"] for row in app.expect(200, "api/queues", {}).json["rows"]] == ["mail"]
    assert receive(app.send("api/pause_queue", {"queue": "private"})).status in (403, 404)
    assert not app.sql("SELECT bool_or(paused) FROM jobq.queues")


def test_other_origins_are_rejected(app):
    before = app.job_count()
    for headers in [
        {"Jobq-Token": None},
        {"Jobq-Token": None, "Origin": app.origin, "Sec-Fetch-Site": "same-origin"},
        {"Origin": "http://evil.example"},
        {"Origin": "http://evil.example", "X-Forwarded-Host": "evil.example"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": app.origin + ".evil.example"},
        {"Origin": "null"},
        {"Origin": app.origin, "Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ]:
        for name in "enqueue", "me":
            app.expect(403, f"api/{name}", MAIL, headers)
    assert app.job_count() == before
    for headers in [
        {"Origin": app.origin},
        {"Origin": "https://shop.example", "Host": "shop.example"},
        {"Origin": "https://shop.example", "Sec-Fetch-Site": "same-origin"},
    ]:
        app.expect(200, "api/queues", {}, headers)


def test_unknown_routes_and_wrong_methods_are_rejected(app):
    for name in "__proto__", "constructor", "sign-in", "me%27;--", "%00", "%ff", "x" * 2000:
        app.expect(404, f"api/{name}", {})
    for name in "read.sql", "change.sql", "..%2fread.sql", "%3Cscript%3E.html":
        assert "script" not in app.expect(404, name).text
    assert receive(app.send("api/enqueue")).status in (302, 405)
    app.expect(405, "api/enqueue", MAIL, {}, "PUT")
    app.expect(405, "app.js", {})


def test_malformed_and_oversized_bodies_are_rejected(app):
    before = app.job_count()
    for body in b"", b"{", b'"\xff"', b'{"queue": "mail"}\0', b"'); DROP TABLE written; --":
        app.expect(400, "api/enqueue", body)
    largest = json.dumps(MAIL).encode().ljust(1024 * 1024)
    app.expect(200, "api/queues", largest)
    app.expect(413, "api/enqueue", largest + b" ")
    if app.name != "django-wsgi":  # Django ignores chunked bodies under WSGI
        app.expect(200, "api/queues", iter([b'"\xc3', b'\xa4"']))
        app.expect(413, "api/enqueue", iter([largest, b" "]))
    assert app.job_count() == before


def test_numbers_with_huge_exponents_are_rejected(app):
    for number in b"1e131071", b"0e-16383":
        numbers = b"[" + b",".join([number] * 100) + b"]"
        body = b'{"queue": %s, "job_id": %s}' % (numbers, numbers)
        # If the job ID were converted before the check, the error message would quote it.
        for name in "explain_queue", "job", "pause_queue":
            response = app.expect(400, f"api/{name}", body)
            assert response.json["code"] == "22P02" and len(response.text) < 200


@pytest.mark.mounts("asgi-sqlalchemy")
def test_statements_contain_the_body_only_once(app):
    statements = app.sql("SELECT array_agg(content) FROM real_routes() WHERE path ^@ 'api/'")
    assert {statement.count(b"$1") for statement in statements} == {1}


@pytest.mark.mounts("asgi-sqlalchemy")
def test_request_body_can_still_be_used_for_an_index_lookup(app):
    statement = app.sql("SELECT content FROM real_routes() WHERE path = 'api/errors'").decode()
    with app.connection.transaction():
        app.sql("SET LOCAL enable_seqscan = off")
        plan = app.sql("EXPLAIN (FORMAT YAML) " + statement.replace("$1", "'{}'"))
    assert 'Index Cond: "(name = ' in plan


def test_audit_log_does_not_truncate_a_bulk_action(app):
    ids = [str(2**62 + n) for n in range(500)]
    app.expect(200, "api/delete_jobs", {"job_ids": ids})
    until(lambda: ids[-1] in app.log(), "the last ID is not logged")


def test_payloads_arrive_unchanged(app):
    payload = '["ä %s $1 {} :a", 12345678901234567891]'
    for kind in "text/plain", "application/json":
        job = app.expect(
            200, "api/enqueue", MAIL | {"payload": payload}, {"Content-Type": kind}
        ).json["result"]
        assert app.sql("SELECT payload::text FROM jobq.job(%s)", job) == payload
        (row,) = app.expect(200, "api/job", {"job_id": job}).json["rows"]
        assert json.loads(row["payload"]) == json.loads(payload)


@pytest.mark.mounts("express5")
def test_body_parser_cannot_round_ids_or_lift_the_limit(app):
    parsed = {"Content-Type": "application/json"}
    assert "rounded" in app.expect(400, "api/cancel", {"job_ids": [2**53 + 1]}, parsed).text
    app.expect(413, "api/queues", iter([json.dumps(["x" * 2**20]).encode()]), parsed)


def test_hidden_payloads_cannot_be_read_or_searched(app):
    values = MAIL | {"state": "dead", "job_id": app.dead_job}
    for name in "job", "list_jobs", "timeline", "errors":
        assert "confidential" in app.expect(200, f"api/{name}", values).text
    for name in statement_names("read.sql"):
        assert "confidential" not in receive(app.send(f"/hidden/api/{name}", values)).text, name
    right, wrong = (
        app.expect(200, "/hidden/api/list_jobs", values | {"has_text": guess}).json["rows"]
        for guess in ("confidential", "wrong")
    )
    assert right == wrong
    assert app.expect(400, "api/queues", b"{").json["detail"]
    assert not app.expect(400, "/hidden/api/queues", b"{").json.get("detail")


def test_audit_log_omits_payloads_and_escapes_newlines(app):
    user = as_user({"name": 'Eve"\nforged\u2028forged 李', "access": "write"})
    values = MAIL | {"payload": '"unlogged"', "note": "\nforged\x85forged"}
    app.expect(503, "api/enqueue", values, {"Cookie": "user=x%0Aforged"})
    app.expect(200, "api/enqueue", values, user)
    line = r'dashboard change:? user="Eve\\".*李" function=enqueue status=200 arguments=.*mail'
    until(lambda: re.search(line, app.log()), "the change is not logged")
    assert "unlogged" not in app.log()
    assert not any(line.startswith("forged") for line in app.log().splitlines())


def test_resent_change_runs_once(app):
    before = app.job_count()
    clients = [app.send("api/enqueue", MAIL, {"Idempotency-Key": "__proto__"}) for _ in range(3)]
    assert sorted(receive(client).status for client in clients) == [200, 503, 503]
    app.expect(200, "api/enqueue", MAIL, {"Idempotency-Key": "another"})
    assert app.job_count() == before + 2


def test_settings_last_for_one_transaction(app):
    for zone, known in ("Asia/Tokyo", "Asia/Tokyo"), ("Mars/Olympus", None):
        assert app.expect(200, "api/me", {"zone": zone}).json["who"]["rows"][0]["zone"] == known
    names = "'{TimeZone,search_path,lock_timeout,transaction_isolation}'::text[]"
    for like in "queues", "enqueue":
        app.add_statement("show", f"ARRAY(SELECT current_setting(unnest({names})))", like)
        shown = app.expect(200, "api/show", {}, {"Time-Zone": "Asia/Tokyo"}).json
        assert shown == ["Asia/Tokyo", "", "2s", "read committed"], shown
    app.expect(400, "api/queues", {}, {"Time-Zone": "'; RESET ALL; --"})
    assert {app.expect(200, "settings.js").text for _ in range(8)} == {app.settings}


def test_upgrade_needs_no_restart(app):
    for version in "old", "new":
        app.add_route("version.js", "app.js", version)
        assert app.expect(200, "version.js").text == version
    app.add_route("version.js", "app.js", "", protocol=2, headers=[])
    assert "protocol 2" in app.expect(503, "version.js").text


def test_response_size_limit_and_statement_timeout_are_enforced(app):
    app.add_statement("large", "repeat('x', 8 * 1024 * 1024)")
    assert app.expect(500, "api/large", {}).json["code"] == "54000"
    with app.blocking_hold_calls():
        assert app.expect(504, "api/hold", {}).json["code"] == "57014"


def test_dashboard_uses_at_most_two_connections(app):
    app.add_statement("span", "ARRAY[now()::text, pg_sleep(0.1)::text, clock_timestamp()::text]")
    clients = [app.send("api/span", {}, {"Load-Session": "yes"}) for _ in range(8)]
    spans = [receive(client, 200).json for client in clients]
    for moment, _, _ in spans:
        assert sum(start <= moment < end for start, _, end in spans) <= 2, spans


def test_client_disconnect_does_not_leak_connections_or_skip_the_audit_log(app):
    with app.blocking_hold_calls():
        clients = [app.send("api/held_change", {"left": True}) for _ in range(2)]
        app.wait_until_blocked(2)
        clients += [app.send("api/queues", b"{}", {"Content-Length": n}) for n in "2299"]
        for client in clients:
            client.close()
    until(lambda: app.log().count("function=held_change status=200") == 2, "changes are not logged")
    assert_recovered(app)


@pytest.mark.mounts(
    "express", "fetch", "asgi-asyncpg", "asgi-psycopg", "asgi-sqlalchemy", "django", "go"
)
def test_exhausted_pool_returns_503_without_applying_the_change(app):
    before = app.job_count()
    with app.blocking_hold_calls():
        holders = [app.send("/hold") for _ in range(4)]
        app.wait_until_blocked(4)
        for client in [app.send("api/enqueue", MAIL) for _ in range(3)]:
            assert "busy" in receive(client, 503).text
    for client in holders:
        receive(client, 200)
    assert_recovered(app)
    assert app.job_count() == before, "a change ran after its request had failed"


def test_mount_recovers_from_a_database_outage(app):
    with app.blocking_hold_calls():
        client = app.send("api/held_change", {"lost": True})
        app.wait_until_blocked(1)
        run_as_superuser(f'ALTER DATABASE "{app.name}" ALLOW_CONNECTIONS false')
        try:
            app.sessions("true", "count(pg_terminate_backend(pid))")
            assert "may or may not" in receive(client, 503).text
            clients = app.send("api/queues", {}), app.send("index.html")
            assert ["reloads" in receive(c, 503).text for c in clients] == [False, True]
        finally:
            run_as_superuser(f'ALTER DATABASE "{app.name}" ALLOW_CONNECTIONS true')
    assert_recovered(app)
    assert app.sql("SELECT count(*) FROM written WHERE value ? 'lost'") == 0


# Django is excluded because it relies on the web server for request timeouts.
@pytest.mark.mounts("express", "fetch", "asgi", "go")
def test_stalled_body_times_out(app):
    receive(app.stalled, 408)
