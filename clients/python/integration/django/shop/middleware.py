"""The example middleware from doc/frameworks/django.md."""

from django.conf import settings
from django.utils import translation


def send_language(jobs):
    for job in jobs:
        job.headers["language"] = translation.get_language()
    yield


def use_language(job):
    with translation.override(job.headers.get("language") or settings.LANGUAGE_CODE):
        yield
