"""Tests for pytest-django. run.sh checks that pytest can drop its database afterwards."""

import pytest
from django.core.management import call_command
from jobq.django.testing import run_tasks
from shop.tasks import confirm, query


@pytest.mark.django_db
def test_confirm():
    result = confirm.enqueue("ada@example.org")
    run_tasks()
    result.refresh()
    assert result.return_value == "confirmed to ada@example.org"


@pytest.mark.django_db(transaction=True)
def test_worker_command_runs_a_task():
    result = query.enqueue("SELECT 1")
    call_command("jobq_worker", "--until-empty")
    result.refresh()
    assert result.return_value == [1]
