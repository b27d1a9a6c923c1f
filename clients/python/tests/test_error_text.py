"""Checks that the first line of a stored error identifies its root cause."""

import pytest

import jobq
from jobq._job.error_text import error_text


def chained(error, cause=None, context=None, suppress=False):
    error.__cause__, error.__context__, error.__suppress_context__ = cause, context, suppress
    return error


def cycle():
    outer = OSError("outer")
    return chained(outer, chained(OSError("inner"), outer))


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (chained(OSError("x"), KeyError(1), KeyError(2)), "OSError: x; caused by KeyError: 1"),
        (chained(OSError("x"), context=EOFError()), "OSError: x; caused by EOFError"),
        (chained(OSError("x"), context=EOFError(), suppress=True), "OSError: x"),
        (chained(OSError("send: refused"), OSError("refused")), "OSError: send: refused"),
        (cycle(), "OSError: outer; caused by OSError: inner"),
        (ExceptionGroup("all", [EOFError()]), "ExceptionGroup: all; caused by EOFError"),
        (ExceptionGroup("all", [EOFError(), OSError()]), "ExceptionGroup: all; caused by EOFError"),
        (jobq.RetryIn("1 s", OSError("busy")), "busy"),
        (SyntaxError("bad", ("a.py", 1, 1, "x y")), "SyntaxError: bad"),
    ],
)
def test_the_first_line_names_the_root_cause(error, expected):
    assert error_text(error).partition("\n")[0] == expected


def fetch():
    raise ConnectionError("HTTP 503")


def fetch_on_cache_miss():
    try:
        {}["alice"]
    except KeyError:
        fetch()


def wrap_without_from():
    try:
        fetch_on_cache_miss()
    except ConnectionError:
        raise RuntimeError("sync failed")  # noqa: B904


@pytest.mark.parametrize(
    ("function", "first_line"),
    [
        (fetch_on_cache_miss, "ConnectionError: HTTP 503"),
        (wrap_without_from, "RuntimeError: sync failed; caused by ConnectionError: HTTP 503"),
    ],
)
def test_unrelated_exception_context_is_not_reported_as_the_root_cause(function, first_line):
    with pytest.raises((ConnectionError, RuntimeError)) as caught:
        function()
    assert error_text(caught.value).splitlines()[0] == first_line
