"""Read-only admin pages. They paginate with `jobq.list_jobs`, which avoids counting rows."""

import json
from typing import Any

from django.contrib import admin
from django.core.exceptions import BadRequest, PermissionDenied
from django.db import DataError, connections, transaction
from django.http import Http404, HttpResponse
from django.tasks import task_backends
from django.template.response import TemplateResponse
from django.urls import path

from .._client.manage_jobs import get_job
from ._backend import Backend
from ._dashboard import dashboard_url, hides_payloads
from .apps import has_extension
from .models import Job

COUNTED_STATES = ("ready", "delayed", "active", "dead")  # counts come from jobq.queues
STATES = (*COUNTED_STATES, "pending", "suspended", "completed", "cancelled", "expired")

# Appended to the dashboard's secrets.js and wrapped.js, so that both show and mask the same. An
# element stays empty until this has run. data-column is the dashboard's name for that kind of text.
_MASK_SCRIPT = b"""
for (const element of document.querySelectorAll('[data-column]')) {
    const { column, text: stored } = element.dataset;
    const isJson = ['payload', 'result'].includes(column);
    const text = isJson ? unwrapped(stored, column === 'result') : stored;
    element.textContent = masked({ [column]: text })[column];
    if (element.matches('pre') && element.textContent !== text) {
        const show = Object.assign(document.createElement('button'), { className: 'button' });
        show.append('Show');
        show.onclick = () => element.replaceChildren(text);
        element.append('\\n', show);
    }
}
"""


def _query_rows(database: str, sql: str, *values: str | None) -> list[dict[str, Any]]:
    with transaction.atomic(database), connections[database].cursor() as cursor:
        cursor.execute(sql, values)
        names = [column.name for column in cursor.description]
        return [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]


def _databases() -> list[str]:
    """Returns the aliases of the databases that store jobs. An outbox has none to show."""
    backends = task_backends.all()
    aliases = (backend.database for backend in backends if isinstance(backend, Backend))
    return [alias for alias in dict.fromkeys(aliases) if has_extension(connections[alias])]


def _pretty_json(stored: Any) -> str:
    return json.dumps(stored, indent=4, ensure_ascii=False)


@admin.register(Job)
class JobAdmin(admin.ModelAdmin):
    def has_add_permission(self, request: Any) -> bool:
        return False

    def has_change_permission(self, request: Any, obj: Any = None) -> bool:
        return False

    def has_delete_permission(self, request: Any, obj: Any = None) -> bool:
        return False

    def get_urls(self) -> list[Any]:
        view = self.admin_site.admin_view
        return [
            path("", view(self._list_view), name="jobq_job_changelist"),
            path("<int:job_id>/", view(self._detail_view), name="jobq_job_change"),
            path("mask.js", view(self._script_view), name="jobq_job_mask"),
            path("jobs.css", view(self._style_view), name="jobq_job_style"),
        ]

    def _selected_database(self, request: Any) -> str:
        """Checks the view permission, and returns the requested database alias."""
        if not self.has_view_permission(request):
            raise PermissionDenied
        databases = _databases()
        database: str = request.GET.get("database", databases[0] if databases else "")
        if database not in databases:
            raise Http404("No jobq backend stores its jobs in this database.")
        return database

    def _render_page(self, request: Any, template: str, **context: Any) -> TemplateResponse:
        request.current_app = self.admin_site.name
        context |= {"opts": self.opts, "dashboard": dashboard_url(request)}
        context = self.admin_site.each_context(request) | context
        return TemplateResponse(request, f"admin/jobq/{template}.html", context)

    def _style_view(self, request: Any) -> TemplateResponse:
        """Serves the style sheet, which a CSP may forbid inline, without needing collectstatic."""
        return TemplateResponse(request, "admin/jobq/jobs.css", content_type="text/css")

    def _script_view(self, request: Any) -> HttpResponse:
        sql = "SELECT content FROM jobq._dashboard() WHERE path IN ('secrets.js', 'wrapped.js')"
        rows = _query_rows(self._selected_database(request), sql)
        script = b"".join(row["content"] for row in rows) + _MASK_SCRIPT
        return HttpResponse(script, content_type="text/javascript; charset=utf-8")

    def _list_view(self, request: Any) -> TemplateResponse:
        database = self._selected_database(request)
        queues = _query_rows(
            database,
            f"SELECT queue, paused, {', '.join(COUNTED_STATES)} FROM jobq.queues"
            " WHERE privileges && '{consume,manage,read}' ORDER BY runs_commands, queue",
        )
        names = [row["queue"] for row in queues]
        queue = request.GET.get("queue", names[0] if names else None)
        state = request.GET.get("state", "ready")
        if state not in STATES or (names and queue not in names):
            raise Http404("Unknown queue or job state.")
        jobs = []
        if names:
            sql = (
                "SELECT job_id, name, attempt, enqueued_at, finished_at, next,"
                " jobq._error_summary(last_error) AS error FROM jobq.list_jobs(%s, %s, %s)"
            )
            try:
                jobs = _query_rows(database, sql, queue, state, request.GET.get("start_after"))
            except DataError:
                raise BadRequest("Invalid start_after parameter.") from None
        return self._render_page(
            request,
            "jobs",
            title=f"{state.capitalize()} jobs in queue {queue}" if names else "Jobs",
            databases=_databases(),
            database=database,
            hidden=hides_payloads(),
            queues=queues,
            queue=queue,
            states=STATES,
            state=state,
            jobs=[job for job in jobs if job["job_id"] is not None],
            next=jobs[-1]["next"] if jobs else None,
        )

    def _detail_view(self, request: Any, job_id: int) -> TemplateResponse:
        database = self._selected_database(request)
        job = get_job(connections[database], job_id) if job_id < 2**63 else None
        if job is None:
            raise Http404(
                "The job does not exist, or the database role lacks the read privilege on its"
                " queue."
            )
        fields = ["name", "queue", "state", "priority", "attempt", "worker", "group_key"]
        fields += ["enqueued_at", "run_at", "started_at", "finished_at"]
        texts = [("Arguments", "payload", _pretty_json(job.payload))]
        sql = "SELECT 1 FROM jobq.job(%s) WHERE payload IS NULL"  # as opposed to a JSON null
        if job.payload is None and _query_rows(database, sql, str(job_id)):
            texts = [("Arguments", "message", "The arguments were not retained.")]
        sql = "SELECT command FROM jobq.commands WHERE job_id = %s"
        for row in _query_rows(database, sql, str(job_id)):
            texts.insert(0, ("SQL command", "sql", row["command"]))
        if job.result_dropped is not None:
            message = f"The return value was dropped: {job.result_dropped}"
            texts.append(("Return value", "message", message))
        elif job.state == "completed":
            texts.append(("Return value", "result", _pretty_json(job.result)))
        for failure in job.failures:
            texts.append((f"Error on attempt {failure.attempt}", "error", failure.error))
        return self._render_page(
            request,
            "job",
            title=f"Job {job.id}",
            facts={name.replace("_", " "): getattr(job, name) for name in fields},
            database=database,
            unique_key=job.unique_key,
            texts=[] if hides_payloads() else texts,
        )
