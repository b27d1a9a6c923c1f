"""A page that starts a report, and shows a progress bar for each of its regions."""

from uuid import UUID

import jobq
from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path

from reports.models import Report
from reports.tasks import start_report

REGIONS = ["Asia", "Europe", "Americas"]


def index(request: HttpRequest) -> HttpResponse:
    if request.method == "POST":
        return redirect(show, start_report(REGIONS, "ada@example.org").pk)
    return render(request, "report.html")


def fraction_done(result_id: str) -> float:
    job = jobq.get_job(connection, int(result_id))
    return 1 if job is None or job.state == "completed" else job.progress or 0


def show(request: HttpRequest, report_id: UUID) -> HttpResponse:
    report = get_object_or_404(Report, pk=report_id)
    bars = dict(zip(REGIONS, map(fraction_done, report.part_ids), strict=True))
    return render(request, "report.html", {"report": report, "bars": bars})


urlpatterns = [path("", index), path("<uuid:report_id>", show)]
