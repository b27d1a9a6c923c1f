"""Errors and logs contain no payload values, and no control characters."""

import dataclasses
import re
import uuid

import pydantic
import pytest
from conftest import working

import jobq

SECRET = "hunter2"


class Login(pydantic.BaseModel):
    password: str
    device: uuid.UUID
    added_later: int

    @pydantic.field_validator("password")
    @classmethod
    def check(cls, password):
        raise ValueError(f"{password} is too weak")


@dataclasses.dataclass
class Token:
    value: pydantic.SecretStr


def typed(login: Login): ...
def untyped(login): ...
def with_token(token: Token): ...


def wrapping_parse(payload):
    try:
        return Login.model_validate(payload)
    except ValueError as error:
        raise TypeError("bad login") from error


def whole_chain(error):
    """Formats an error with even its suppressed contexts, which error trackers may show."""
    return "" if error is None else f"{error!r} {error} {whole_chain(error.__context__)}"


@pytest.mark.parametrize("parse", [None, Login.model_validate, wrapping_parse])
def test_failed_validation_names_the_fields_but_not_their_values(db, queue, jobs, caplog, parse):
    payload = {"password": SECRET, "device": SECRET}
    jobq.job(queue=queue, name="typed", max_attempts=1)(untyped).enqueue(db, payload)
    with working(jobq.job(queue=queue, parse=parse)(typed)):
        assert jobs.states() == ["dead"]
    (error,) = [record.exc_info[1] for record in caplog.records if record.exc_info]
    for text in (caplog.text, jobs.column("last_error")[0], whole_chain(error)):
        assert "added_later" in text
        assert SECRET not in text


@pytest.mark.parametrize(
    ("handler", "payload"),
    [
        (untyped, {"password": SECRET, "device": uuid.uuid4()}),
        (typed, {"password": SECRET}),
        (with_token, Token(SECRET)),
        (with_token, Token([SECRET, object()])),
    ],
)
def test_a_refused_payload_is_not_quoted(db, queue, handler, payload):
    with pytest.raises((TypeError, ValueError)) as raised:
        jobq.job(queue=queue)(handler).enqueue(db, payload)
    assert SECRET not in whole_chain(raised.value)


def test_names_and_errors_cannot_forge_log_lines(db, queue, jobs, caplog):
    forged = "a\nFORGED\x1b[2J\x85\u2028\r"

    @jobq.job(queue=queue, name=forged, max_attempts=1)
    def fails(_):
        raise RuntimeError(forged)

    fails.enqueue(db, None, group_key=forged)
    with working(fails):
        assert jobs.states() == ["dead"]
    text = "\n".join(caplog.handler.format(record) for record in caplog.records)
    assert "\n    File " in text
    assert not re.search("\nFORGED|[\x1b\x85\u2028\r]", text)
    assert all(getattr(record, "job_name", "").isprintable() for record in caplog.records)
