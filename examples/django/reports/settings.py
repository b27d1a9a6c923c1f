"""Settings for development. The PG* environment variables select the database."""

import os
from typing import Any

DEBUG = True
SECRET_KEY = "only for development"
TIME_ZONE = "Europe/Berlin"
ROOT_URLCONF = "reports.views"
INSTALLED_APPS = ["reports", "jobq.django"]
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
MAILERS = {"default": {"BACKEND": "django.core.mail.backends.console.EmailBackend"}}
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ.get("PGDATABASE", "postgres"),
        "CONN_HEALTH_CHECKS": True,
        "OPTIONS": {"pool": {"min_size": 1, "max_size": 10}},
    }
}

TASKS: dict[str, Any] = {"default": {"BACKEND": "jobq.django.Backend"}}
TASKS["default"].setdefault("OPTIONS", {})["schedules"] = {
    "delete-old-reports": {
        "task": "reports.tasks.delete_old_reports",
        "cron": "30 3 * * *",
        "kwargs": {"days": 90},
    },
}
