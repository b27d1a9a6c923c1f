"""Builds a report from parallel tasks, mails it, and deletes old reports every night."""

from datetime import timedelta

from django.core.mail import send_mail
from django.db import transaction
from django.tasks import task
from django.utils import timezone
from jobq.django import TaskContext

from reports.models import Report, fetch_sales


@task(takes_context=True)
def sum_sales(context: TaskContext, region: str) -> int:
    total = 0
    for month in range(1, 13):
        context.check()  # stops the task if it has been cancelled
        total += fetch_sales(region, month)
        context.progress(month / 12)
    context.log(f"{region} sold {total}")
    return total


@task
def add_up(report_id: str, part_ids: list[str]) -> int:
    total: int = sum(sum_sales.get_result(part_id).return_value for part_id in part_ids)
    Report.objects.filter(pk=report_id).update(total=total)
    return total


def back_off(attempt: int, error: BaseException) -> timedelta:
    return timedelta(seconds=10 * 2**attempt)


@task(max_attempts=5, backoff=back_off, expires_in="1 day")
def mail_report(total_id: str, address: str) -> None:
    total = add_up.get_result(total_id).return_value
    send_mail("Your report", f"We sold {total}.", None, [address])


@transaction.atomic
def start_report(regions: list[str], address: str) -> Report:
    parts = [sum_sales.enqueue(region) for region in regions]
    report: Report = Report.objects.create(part_ids=[part.id for part in parts])
    total = add_up.using(after=parts).enqueue(str(report.pk), report.part_ids)  # a chord
    mail_report.using(after=total).enqueue(total.id, address)  # a chain
    return report


@task
def delete_old_reports(days: int) -> None:
    Report.objects.filter(created_at__lt=timezone.now() - timedelta(days=days)).delete()
