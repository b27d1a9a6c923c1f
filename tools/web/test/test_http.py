"""HTTP-level tests for jobq-web that don't need a browser."""

import http.client
import os
import re
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from browser import until
from helpers import ANONYMOUS_HEADERS


def test_session_works_from_sign_in_until_sign_out(web):
    web.queue("mail")
    session = web.sign_in("ops")
    status, reply = web.call("queues", {}, session)
    assert status == 200 and [q["queue"] for q in reply["rows"]] == ["mail"], reply
    status, _, reply = web.request("/api/me", "null", session)
    assert reply["who"]["rows"][0]["role"] == "ops", reply
    assert reply["needs"]["pause_queue"] == "manage", reply
    assert web.call("sign-out", None, session)[0] == 200
    assert web.call("queues", {}, session)[0] == 401


@pytest.mark.parametrize(
    "statement",
    [
        "ALTER ROLE leaver NOLOGIN",
        "ALTER ROLE leaver VALID UNTIL '2020-01-01'",
        "ALTER ROLE leaver CONNECTION LIMIT 0",
        "DROP ROLE leaver",
        "DROP ROLE leaver; CREATE ROLE leaver LOGIN IN ROLE ops",
        "REVOKE CONNECT ON DATABASE {database} FROM PUBLIC",
    ],
)
def test_session_is_revoked_when_its_role_can_no_longer_log_in(web, statement):
    """Covers both password and link sign-ins, with current_user different from session_user."""
    web.queue("mail")
    connect = f"host={os.environ['PGHOST']} dbname={web.database} user=leaver password=secret"
    web.sql("DROP ROLE IF EXISTS leaver")
    web.sql("CREATE ROLE leaver LOGIN PASSWORD 'secret' VALID UNTIL '2200-01-01' IN ROLE ops")
    web.sql("ALTER ROLE leaver SET role = ops")
    web.start("--connect", connect, "--print-link")
    link = until(lambda: re.search(r"#link/(\w{64})", web.log()), "no sign-in link was printed")[1]
    _, headers, reply = web.request("/api/sign-in-by-link", link, ANONYMOUS_HEADERS)
    by_link = {"Cookie": headers["Set-Cookie"].split(";")[0], "Jobq-Token": reply["token"]}
    sessions = {"events": by_link, "pause_queue": web.sign_in("leaver")}
    assert all(web.call("queues", {}, session)[0] == 200 for session in sessions.values())
    web.sql(statement.format(database=web.database))
    for name, session in sessions.items():
        assert web.call(name, {"queue": "mail"}, session)[0] == 401, (statement, name)
    assert web.sql("SELECT paused FROM jobq.queues") == [(False,)]


def test_session_expires_after_twelve_hours(web):
    """Even an active session expires. libfaketime advances jobq-web's clock."""
    web.queue("mail")
    with tempfile.TemporaryDirectory() as folder:
        clock = Path(folder, "clock")
        clock.write_text("+0")
        web.start(
            LD_PRELOAD="/usr/$LIB/faketime/libfaketimeMT.so.1",
            FAKETIME_TIMESTAMP_FILE=str(clock),
            FAKETIME_NO_CACHE="1",
            FAKETIME_DONT_FAKE_MONOTONIC="0",
        )
        session = web.sign_in("ops")
        for hours in range(1, 13):
            clock.write_text(f"+{hours}h")
            assert web.call("queues", {}, session)[0] == (200 if hours < 12 else 401), hours
        assert web.call("queues", {}, web.sign_in("ops"))[0] == 200


def test_wrong_password_is_rejected_after_a_delay(web):
    def is_rejected_after_delay(body):
        started = time.monotonic()
        status, headers, reply = web.request("/api/sign-in", body, ANONYMOUS_HEADERS)
        assert status == 401 and "Set-Cookie" not in headers, reply
        return time.monotonic() - started >= 2

    with ThreadPoolExecutor() as pool:
        bodies = "ops\nwrong", "nobody\nsecret", "ops' password=x\nsecret"
        assert all(pool.map(is_rejected_after_delay, bodies))
    # Empty credentials must not make libpq fall back on jobq-web's own.
    for body in ("ops\n", "\nsecret", "postgres\n", "ops"):
        assert web.request("/api/sign-in", body, ANONYMOUS_HEADERS)[0] in (400, 401)


@pytest.mark.parametrize("role", ["trust_user", "postgres"])
def test_sign_in_is_rejected_under_trust_authentication(web, role):
    """With trust authentication, the server never checks the password, so anyone could sign in."""
    status, headers, reply = web.request("/api/sign-in", f"{role}\nsecret", ANONYMOUS_HEADERS)
    assert status == 401 and "Set-Cookie" not in headers, reply
    assert "did not ask for a password" in reply["message"], reply


def test_peer_authentication_failure_suggests_tcp(web):
    """Debian defaults to peer authentication on Unix sockets, which breaks password sign-in."""
    status, _, reply = web.request("/api/sign-in", "peer_user\nsecret", ANONYMOUS_HEADERS)
    assert status == 503 and "peer_user" in reply["message"], reply
    assert "host=127.0.0.1" in reply["hint"], reply


def reject_password_in_russian(server):
    """Mimics a PostgreSQL server that asks for a password and rejects it in Russian."""
    client, _ = server.accept()
    with client:
        while client.recv(1000)[4:8] != b"\0\3\0\0":
            client.sendall(b"N")  # decline encryption
        client.sendall(b"R\0\0\0\x08\0\0\0\x03")
        client.recv(1000)
        fields = ("SВАЖНО", "VFATAL", "C28P01", "Mпароль не подходит", "")
        error = "\0".join(fields).encode() + b"\0"
        client.sendall(b"E" + (len(error) + 4).to_bytes(4, "big") + error)


def test_wrong_password_is_recognized_on_a_localized_server(web):
    with socket.create_server(("127.0.0.1", 0)) as server:
        web.start("--connect", f"host=127.0.0.1 port={server.getsockname()[1]} dbname=shop")
        threading.Thread(target=reject_password_in_russian, args=(server,), daemon=True).start()
        started = time.monotonic()
        status, _, reply = web.request("/api/sign-in", "ops\nwrong", ANONYMOUS_HEADERS)
        assert status == 401 and reply["message"] == "пароль не подходит", reply
        assert time.monotonic() - started >= 2


def test_changes_require_a_session_cookie_csrf_token_and_same_origin(web):
    web.queue("mail")
    ops, app = web.sign_in("ops"), web.sign_in("app")
    body = '{"queue": "mail"}'

    def status_of(headers):
        return web.request("/api/pause_queue", body, headers)[0]

    assert status_of({}) == 403
    assert status_of(ANONYMOUS_HEADERS) == 401
    assert status_of({"Cookie": ops["Cookie"]}) == 403
    assert status_of({"Cookie": ops["Cookie"], "Jobq-Token": "none"}) == 401
    assert status_of({"Cookie": ops["Cookie"], "Jobq-Token": app["Jobq-Token"]}) == 401
    assert status_of({"Cookie": "jobq-web-1=" + "0" * 64, **ANONYMOUS_HEADERS}) == 401
    for site in ("cross-site", "same-site", "none"):
        assert status_of({**ops, "Sec-Fetch-Site": site}) == 403
    assert web.sql("SELECT paused FROM jobq.queues") == [(False,)]
    assert status_of({**ops, "Sec-Fetch-Site": "same-origin"}) == 200
    assert web.sql("SELECT paused FROM jobq.queues") == [(True,)]


def send_raw(web, text):
    """Sends a raw HTTP request and returns the response's status line."""
    with socket.create_connection(("127.0.0.1", web.port), 20) as client:
        client.sendall(text.encode())
        return client.makefile("rb").readline().decode()


def test_malformed_requests_are_rejected(web):
    web.queue("mail")
    start = "POST /api/queues HTTP/1.1\r\nHost: localhost\r\nJobq-Token: x\r\n"
    assert " 400 " in send_raw(web, start + "Content-Length: 4\r\nContent-Length: 4\r\n\r\nnull")
    assert " 400 " in send_raw(web, start + "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n")
    assert " 413 " in send_raw(web, start + "Content-Length: 9999999\r\n\r\n")
    assert " 400 " in send_raw(
        web, start + "Cookie: a=b\r\nCookie: a=c\r\nContent-Length: 0\r\n\r\n"
    )
    assert web.request("/api/queues")[0] == 405
    assert web.request("/", "null")[0] == 405
    assert web.request("/read.sql")[0] == 404
    assert web.request("/../read.sql")[0] == 404
    session = web.sign_in("ops")
    assert web.request("/api/queues", "no JSON", session)[0] == 400
    assert web.call("no_such_function", {}, session)[0] == 404


def test_static_files_are_served_with_csp_and_etag_headers(web):
    status, headers, text = web.request("/")
    assert status == 200 and "<title>jobq</title>" in text
    assert "trusted-types 'none'" in headers["Content-Security-Policy"]
    assert "unsafe" not in headers["Content-Security-Policy"]
    assert web.request("/", headers={"If-None-Match": headers["ETag"]})[0] == 304


def test_privileges_are_checked_on_every_request(web):
    """Revoking a privilege takes effect on the very next request."""
    web.queue("mail")
    ops, app = web.sign_in("ops"), web.sign_in("app")
    status, reply = web.call("pause_queue", {"queue": "mail"}, app)
    assert status == 403 and reply["code"] == "42501", reply
    assert web.call("pause_queue", {"queue": "mail"}, ops)[0] == 200
    web.sql("SELECT jobq.revoke_queue('mail', 'ops', '{manage}')")
    assert web.call("resume_queue", {"queue": "mail"}, ops)[0] == 403
    assert web.sql("SELECT paused FROM jobq.queues") == [(True,)]


def test_session_reuses_prepared_statements(web):
    """The statements are named, so preparing one twice would raise an error."""
    web.queue("mail")
    web.set_for_database("log_statement", "'all'")
    session = web.sign_in("ops")
    for _ in range(3):
        status, _, reply = web.request("/api/graph", '{"job_id": 1}', session)
        assert status == 200, reply
    log = Path(os.environ["JOBQ_LOG"]).read_text(errors="replace")
    assert log.count("execute graph: ") == 3


def test_read_only_mode_rejects_changes(web):
    web.start("--read-only")
    web.queue("mail")
    session = web.sign_in("ops")
    assert web.call("queues", {}, session)[0] == 200
    assert web.call("pause_queue", {"queue": "mail"}, session)[0] == 404


def test_changes_are_logged_without_payloads(web):
    web.queue("mail")
    session = web.sign_in("ops")
    web.call("pause_queue", {"queue": "mail", "payload": "a secret"}, session)
    web.call("pause_queue", {"queue": "no\nsuch"}, session)
    lines = [line for line in web.log().splitlines() if "arguments=" in line]
    assert len(lines) == 2, lines
    assert "role=ops address=127.0.0.1 function=pause_queue status=200" in lines[0], lines
    assert "a secret" not in web.log()


def test_lost_database_connection_reports_that_nothing_changed(web):
    web.queue("mail")
    session = web.sign_in("ops")
    web.sql(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
        " WHERE application_name LIKE 'jobq-web%' AND datname = current_database()"
    )
    status, reply = web.call("pause_queue", {"queue": "mail"}, session)
    assert status == 503 and "Nothing was changed" in reply["message"], reply
    assert web.sql("SELECT paused FROM jobq.queues") == [(False,)]
    assert web.call("pause_queue", {"queue": "mail"}, session)[0] == 401


def test_sign_in_over_tls_sets_a_secure_cookie(web):
    with tempfile.TemporaryDirectory() as folder:
        cert, key = f"{folder}/cert.pem", f"{folder}/key.pem"
        subprocess.run(
            [
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "rsa:2048",
                "-nodes",
                "-days",
                "1",
                "-subj",
                "/CN=localhost",
                "-out",
                cert,
                "-keyout",
                key,
            ],
            check=True,
            capture_output=True,
        )
        web.start("--cert", cert, "--key", key, "--listen", "0.0.0.0")
    client = http.client.HTTPSConnection(
        "127.0.0.1", web.port, timeout=30, context=ssl._create_unverified_context()
    )
    client.request("POST", "/api/sign-in", "ops\nsecret", ANONYMOUS_HEADERS)
    response = client.getresponse()
    assert response.status == 200 and "; Secure" in response.getheader("Set-Cookie")
    client.close()


def test_invalid_options_fail_with_a_helpful_message(web):
    """This includes listening on a public address without TLS, which would expose passwords."""
    for words, reason in (
        (["--port", "1", "--listen", "0.0.0.0"], "specify --cert and --key, or --proxy"),
        (["--listen", "localhost"], "--listen must be an IP address, not localhost"),
        (
            ["dbname=shop"],
            "unexpected argument (use --connect for a connection string): dbname=shop",
        ),
        (["--port", str(web.port)], f"port {web.port} at 127.0.0.1: Address already in use"),
    ):
        refused = subprocess.run([web.process.args[0], *words], capture_output=True, text=True)
        assert refused.returncode == 1 and reason in refused.stderr, refused.stderr


def test_slow_clients_do_not_block_other_requests(web):
    """Covers both idle connections and clients that never finish sending their request."""
    web.queue("mail")
    session = web.sign_in("ops")
    slow = [socket.create_connection(("127.0.0.1", web.port), 20) for _ in range(200)]
    for client in slow[:16]:
        client.sendall(b"POST /api/queues HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n")
    assert web.call("queues", {}, session)[0] == 200
    for client in slow:
        client.close()
