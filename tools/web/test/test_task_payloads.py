"""Tests showing, masking, searching and editing each stored form of a Django or Celery task."""

import base64
import json
from urllib.parse import quote

import pytest
from pictures import maybe_take_pictures

ARGS = [7, "ada@example.org", "ZZ-positional"]
KWARGS = {
    "user": "Zoë",
    "order_id": 77,
    "credentials": {"smtp": {"host": "ZZ"}, "stripe": "ZZ"},
    "headers": [["Authorization", "Basic ZZ"]],
    "stripe_key": "sk_live_ZZ",
    "url": "postgres://ann:ZZ@db",
    "big": 2**70 + 1,
}
# jsonb would alter or reject each of these, and JavaScript would sort the numeric keys.
FRAGILE = KWARGS | {"odd": ["a\0b\\u0000", "\ud83d😀", float("nan"), -float("inf"), 1e22, -0.0]}
FRAGILE |= {"order": {"2": "NaN", "1": 1.0, "__proto__": None}}
DJANGO_HEADERS = '{"django": {}}'


def wrap(value):
    return {"text": json.dumps(value)}


def celery(body, encoding):
    return {
        "body": body,
        "headers": {"task": "charge", "trace": wrap({"span": "s1", "auth": {"a": [], "b": "ZZ"}})},
        "properties": {"body_encoding": encoding},
        "content-type": "application/json",
    }


FORMS = {
    "django": {"args": ARGS, "kwargs": KWARGS},
    "django-text": wrap({"args": ARGS, "kwargs": FRAGILE}),
    "celery": celery([ARGS, KWARGS, {}], "json"),
    "celery-base64": celery(
        base64.b64encode(json.dumps([ARGS, FRAGILE, {}]).encode()).decode(), "base64"
    ),
}


def enqueue(web, payload, headers="{}"):
    return web.sql("SELECT jobq.enqueue('mail', %s, headers => %s)", json.dumps(payload), headers)[
        0
    ][0]


def stored(web, job):
    """Returns the payload's form, and its contents as Python's own JSON, which keeps key order."""
    [(payload,)] = web.sql("SELECT payload FROM jobq.job(%s)", job)
    if "text" in payload:
        return "text", json.dumps(json.loads(payload["text"]))
    if "body" not in payload:
        return "json", json.dumps(payload)
    payload["headers"]["trace"] = json.loads(payload["headers"]["trace"]["text"])
    if payload["properties"]["body_encoding"] == "base64":
        payload["body"] = json.loads(base64.b64decode(payload["body"]))
    return "celery", json.dumps(payload)


def edit(page, old, new):
    """Replaces text in the open Edit payload dialog, and saves it."""
    box = page.get("textbox", "Payload")
    text = box.get_property("value")
    assert old in text, text
    page.driver.execute_script("arguments[0].value = arguments[1]", box, text.replace(old, new))
    page.click("Save")


@pytest.mark.parametrize("form", FORMS)
def test_every_form_is_shown_masked_found_and_edited_alike(web, open_page, form):
    web.queue("mail")
    job = enqueue(web, FORMS[form], DJANGO_HEADERS if "django" in form else "{}")
    before = stored(web, job)
    session = web.sign_in("ops")
    call = {"kwargs": {"order_id": 77}} if "django" in form else {"body": [{"order_id": 77}]}
    for filters, n in [
        ({"has_fields": {"order_id": "77", "user": "Zoë", "big": str(2**70 + 1)}}, 1),
        ({"has_fields": {"headers.trace.span": "s1"}}, "celery" in form),
        ({"has_fields": {"order_id": "78"}}, 0),
        ({"has": json.dumps(call)}, 1),
        ({"has_text": "Zoë"}, 1),
        ({"has_text": "order_id"}, 0),
    ]:
        _, reply = web.call("list_jobs", {"queue": "mail", "state": "all"} | filters, session)
        assert len(reply["rows"]) == n, filters

    page = open_page(screen="queue/mail")
    for screen in "queue/mail", f"job/{job}":
        page.show(web.url, screen)
        page.wait_for_text('"ada@example.org"')
        assert "ZZ" not in page.driver.page_source, screen
    assert '"order_id": 77' in page.text() and str(2**70 + 1) in page.text()
    maybe_take_pictures(page, f"payload-{form}")

    page.click("Edit payload")
    assert "ZZ" not in page.get("textbox", "Payload").get_property("value")
    maybe_take_pictures(page, f"edit-{form}")
    edit(page, "@db", "@other")
    page.get("alert", "contains a mask")
    edit(page, '"order_id"', '"order_id')
    page.get("alert", "JSON")
    edit(page, '"order_id', '"order_id"')
    edit(page, "@other", "@db")
    page.click("Edit payload")
    edit(page, '"order_id": 77', '"order_id": 78')
    page.wait_for_text("Payload saved.")
    assert stored(web, job) == (before[0], before[1].replace('"order_id": 77', '"order_id": 78'))


def test_edited_django_task_stays_runnable_and_keeps_what_was_typed(web, open_page):
    web.queue("mail")
    job = enqueue(web, {"args": ["first", "second"], "kwargs": 0}, DJANGO_HEADERS)
    page = open_page(screen=f"job/{job}")
    page.click("Edit payload")
    edit(page, "0", "[]")
    page.get("alert", 'a "kwargs" object')
    edit(page, "[]", "{,}")
    page.get("alert", "JSON")
    edit(page, "•••1,", "")
    edit(page, "{,}", '{"bb": NaN, "a": "李"}')
    page.wait_for_text("Payload saved.")
    call = {"args": ["second"], "kwargs": {"bb": float("nan"), "a": "李"}}
    assert stored(web, job) == ("text", json.dumps(call))


def test_only_a_django_tasks_result_is_unwrapped_but_all_are_masked(web, open_page):
    web.queue("mail")
    result = json.dumps(wrap({"total": 5, "secrets": [{"scopes": ["]"], "value": "ZZ"}]}))
    jobs = {'"total": 5': enqueue(web, FORMS["django-text"])}
    jobs[r"\"total\": 5"] = enqueue(web, {"args": ["scan.png"]})
    dequeued = "FROM jobq.dequeue('mail', 2)"
    calls = "jobq.step(job_id, token, 's', %s), jobq.complete(job_id, token, %s)"
    web.sql(f"SELECT {calls} {dequeued}", result, result)
    page = open_page()
    for shown, job in jobs.items():
        page.show(web.url, f"job/{job}")
        assert shown in page.text() and "ZZ" not in page.text()


def test_payloads_that_only_look_wrapped_are_left_alone(web, open_page):
    web.queue("mail")
    texts = "hello", "42", '{"b": 1, "a": 2}', '{"args": [oops', '{"args": [' + "[" * 100_000
    payloads = [{"text": text} for text in texts] + [{"text": 5}, celery("not base64!", "base64")]
    payloads[-1]["headers"] = []
    jobs = [enqueue(web, payload) for payload in payloads]
    assert web.sql("SELECT bool_and(jobq._unwrapped(payload) = payload) FROM jobq.jobs") == [
        (True,)
    ]
    page = open_page(screen="search/" + quote("text:hello"))
    page.wait_for_text("1 result")
    for job, payload in zip(jobs, payloads, strict=True):
        page.show(web.url, f"job/{job}")
        assert json.loads(page.driver.find_element("css selector", "pre").text) == payload
    page.show(web.url, "search/" + quote(f"#{jobs[0]}"))
    page.click(str(jobs[0]))
    page.click("Edit payload")
    edit(page, "hello", "bye")
    page.wait_for_text("Payload saved.")
    assert web.sql("SELECT payload FROM jobq.job(%s)", jobs[0]) == [({"text": "bye"},)]


def test_nested_paired_and_positional_secrets_are_masked_wherever_they_are_cut(web, open_page):
    values = [
        {"env": [{"name": "API_KEY", "value": "ZZ"}], "argv": ["--password", "ZZ"]},
        {"args": [["ZZ"], "1ZZ"], "kwargs": {"sendgridKey": "SG.ZZ4fT9qLm2Xw8RbN1c"}},
        {"header": ["Authorization", "Basic ZZ"], "pairs": [["password", "ZZ"]]},
        {"key": "API_KEY", "name": "Stripe", "value": "ZZ"},
        {"body": {"id": 1, "args": ["ZZ"], "kwargs": {}}, "headers": {}},
        {"body": [["ZZ"], {}, {"chain": [{"args": ["ZZ"]}]}]},
        wrap(KWARGS),
    ]
    rows = [{"payload": json.dumps(value)} for value in values]
    rows += [{"error": repr(KWARGS)}, {"error": "[(b'Cookie', b'ZZ')]"}]
    calls = "send('password_reset', token='ZZ')", "Client('auth', api_key='ZZ')"
    rows += [{"error": e} for e in (*calls, "InvalidKey: token='ZZ'", "bad_key: password: ZZ")]
    cut = [{k: v[: n + 1]} for row in rows for k, v in row.items() for n in range(len(v))]
    # Only an unwrapped payload can have the name last, and it is never truncated.
    cut.append({"payload": json.dumps({"env": [{"value": "ZZ", "name": "API_KEY"}]})})
    ordinary = [
        {"args": [1, "42", "2030-01-02T03:04:05Z", {"to": "ann"}], "kwargs": {"body": ["text"]}},
        dict.fromkeys(["key", "cache_key", "s3_key", "routing_key"], "4fT9qLm2Xw8RbN1c"),
        {"cmd": "ffmpeg", "args": ["-i", "in.mp4"], "input_key": "uploads/2030/01/video.mp4"},
        {"template_key": "welcome_back_email", "customerKey": 42, "apps": ["auth", "billing"]},
        {"update_fields": ["password", "last_login"], "steps": ["auth", "Charge", "Ship"]},
        {"body": [["Ann", "London"], ["Bob", "Paris"]]},
    ]
    harmless = [{"payload": json.dumps(value)} for value in ordinary]
    errors = "NoSuchKey: The specified key", "NoSuchKey: 4fT9qLm2Xw8RbN1c", "input_key=up/1.mp4"
    harmless += [{"error": error} for error in errors]
    script = "return import('./secrets.js').then(secrets => arguments[0].map(secrets.masked))"
    web.queue("mail")
    page = open_page()
    for row in page.driver.execute_script(script, cut):
        assert row.pop("unmasked") and "ZZ" not in str(row), row
    for row in page.driver.execute_script(script, harmless):
        assert row.pop("unmasked") == row, row
