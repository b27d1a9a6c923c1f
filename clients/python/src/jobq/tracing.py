"""Middleware that connects jobs with the spans of OpenTelemetry. It needs `opentelemetry-api`."""

from __future__ import annotations

from collections.abc import Iterator

from opentelemetry import propagate, trace

from ._producer.job import Job
from ._producer.middleware import NewJob


def around_enqueue(jobs: list[NewJob]) -> Iterator[None]:
    """Adds the current trace to the headers. A schedule outlives it, and gets none."""
    carrier: dict[str, str] = {}
    propagate.inject(carrier)
    for job in jobs:
        if not job.scheduled:
            job.headers = {**carrier, **job.headers}
    yield


def around_job(job: Job) -> Iterator[None]:
    """Runs the job in a span of its own, linked to the span in which it was enqueued."""
    producer = trace.get_current_span(propagate.extract(job.headers)).get_span_context()
    with trace.get_tracer("jobq").start_as_current_span(
        f"{job.name} process",
        kind=trace.SpanKind.CONSUMER,
        links=[trace.Link(producer)] if producer.is_valid else [],
        attributes={
            "messaging.system": "jobq",
            "messaging.destination.name": job.queue,
            "messaging.message.id": str(job.id),
        },
    ):
        yield
