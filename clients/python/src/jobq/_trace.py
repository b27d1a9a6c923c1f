"""Spans of OpenTelemetry, if the application uses it."""

from __future__ import annotations

import contextlib
import sys
from typing import Any

from ._run import Run

MODULE = "opentelemetry.trace"  # the application uses OpenTelemetry if it has imported this
_NOTHING = contextlib.nullcontext()


def span(run: Run) -> contextlib.AbstractContextManager[Any]:
    """A span around the handler, linked to the span in which the job was enqueued."""
    trace: Any = sys.modules.get(MODULE)
    if trace is None:
        return _NOTHING
    from opentelemetry import propagate

    producer = trace.get_current_span(propagate.extract(run.headers)).get_span_context()
    return trace.get_tracer("jobq").start_as_current_span(  # type: ignore[no-any-return]
        f"{run.name} process",
        kind=trace.SpanKind.CONSUMER,
        links=[trace.Link(producer)] if producer.is_valid else [],
        attributes={
            "messaging.system": "jobq",
            "messaging.destination.name": run.queue,
            "messaging.message.id": str(run.id),
        },
    )
