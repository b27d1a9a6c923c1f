"""OpenTelemetry middleware. Requires the `opentelemetry-api` package.

Pass `around_enqueue=[tracing.around_enqueue]` and `around_job=[tracing.around_job]` to `jobq.job`.
"""

from collections.abc import Iterator

from opentelemetry import context, propagate, trace

from ._job.job import Job
from ._job.middleware import NewJob

_ERROR_OUTCOMES = ("failed", "timeout", "lost")

_tracer = trace.get_tracer("jobq")  # also works if the provider is set later


def around_enqueue(jobs: list[NewJob]) -> Iterator[None]:
    """Enqueue middleware that stores the current trace context and baggage in each job's headers.

    Schedules are skipped, because they outlive the trace.

    Args:
        jobs: The jobs being enqueued.
    """
    carrier: dict[str, str] = {}
    propagate.inject(carrier)
    for job in jobs:
        if not job.scheduled:
            job.headers = {**carrier, **job.headers}
    yield


def around_job(job: Job) -> Iterator[None]:
    """Job middleware that runs the handler in a new span, linked to the span that enqueued it.

    The handler also gets that span's baggage. The new span's `jobq.outcome` attribute is
    `job.outcome`. Only a run that fails, times out or loses its lease is an error.
    """
    without_span = trace.set_span_in_context(trace.INVALID_SPAN, context.get_current())
    extracted = propagate.extract(job.headers, without_span)
    producer = trace.get_current_span(extracted).get_span_context()
    token = context.attach(trace.set_span_in_context(trace.get_current_span(), extracted))
    try:
        yield from _in_span(job, producer)
    finally:
        context.detach(token)


def _in_span(job: Job, producer: trace.SpanContext) -> Iterator[None]:
    with _tracer.start_as_current_span(
        f"process {job.queue}",
        kind=trace.SpanKind.CONSUMER,
        links=[trace.Link(producer)] if producer.is_valid else [],
        attributes={
            "messaging.system": "jobq",
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.destination.name": job.queue,
            "messaging.message.id": str(job.id),
            "jobq.job.name": job.name or "",
            "jobq.attempt": job.attempt,
        },
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        description = None
        try:
            yield
        except BaseException as error:
            if job.outcome in _ERROR_OUTCOMES:
                span.record_exception(error)
                description = f"{type(error).__name__}: {error}"
            raise
        finally:
            span.set_attribute("jobq.outcome", str(job.outcome))
            if job.outcome in _ERROR_OUTCOMES:
                span.set_status(trace.StatusCode.ERROR, description or job.outcome)
