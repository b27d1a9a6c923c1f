"""Strings that jsonb cannot store are rejected before anything is sent to the server."""

import dataclasses
import re
import types

import pytest

import jobq


@dataclasses.dataclass
class User:
    tags: list[str]
    links: dict[str, str]


@jobq.job(queue="unused")
def plain(payload): ...


@jobq.job(queue="unused")
def typed(user: User): ...


UNUSED_DB = types.SimpleNamespace(cursor=None)  # fails if a statement is sent
CALLS = {
    "payload.user[1]": lambda bad: plain.enqueue(UNUSED_DB, {"user": ["😀", bad]}),
    'the key of payload["a': lambda bad: plain.enqueue(UNUSED_DB, {bad: 1}),
    "payload.tags[0]": lambda bad: typed.enqueue(UNUSED_DB, User([bad], {})),
    "the key of payload.links": lambda bad: typed.enqueue(UNUSED_DB, User([], {bad: ""})),
    'payloads[1]["a b"]': lambda bad: plain.enqueue_many(UNUSED_DB, [1, {"a b": bad}]),
    "headers.trace": lambda bad: plain.enqueue(UNUSED_DB, 1, headers={"trace": bad}),
    "payload.report": lambda bad: plain.schedule(UNUSED_DB, "@daily", {"report": bad}),
    "payload.tags[1]": lambda bad: jobq.signal(None, 1, "paid", User(["", bad], {})),
    "payload.fixed": lambda bad: jobq.alter_job(None, 1, payload={"fixed": bad}),
}


@pytest.mark.parametrize("path", CALLS)
def test_error_includes_the_path_to_the_unstorable_string(path):
    for bad in ("a\0", "a\ud83d", "a\ude00"):
        with pytest.raises(ValueError, match=re.escape(path)):
            CALLS[path](bad)
