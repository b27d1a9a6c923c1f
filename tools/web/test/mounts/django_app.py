"""The Django test applications. application.py describes what they serve."""

import json
import os
import sys
from urllib.parse import unquote

import django
import uvicorn
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.exceptions import PermissionDenied
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import Http404, HttpResponse
from django.urls import path
from jobq.django import dashboard

kind, port = sys.argv[1], int(sys.argv[2])
database = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": os.environ["PGDATABASE"],
    "ATOMIC_REQUESTS": True,
    "OPTIONS": {"pool": {"max_size": 4}},
}
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": database},
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="only for tests",
)
django.setup()


def authorize(request):
    if "user" not in request.COOKIES:
        raise PermissionDenied
    if request.COOKIES["user"] == "denied":
        raise Http404
    if "Load-Session" in request.headers:
        connection.ensure_connection()
    return json.loads(unquote(request.COOKIES["user"]))


async def authorize_async(request):
    return authorize(request)


def hold(request):
    connection.cursor().execute("SELECT hold()")
    return HttpResponse()


urlpatterns = [
    path("admin/jobs/", dashboard(authorize=authorize)),
    path("hidden/", dashboard(authorize=authorize_async, hide_payloads=True)),
    path("hold", hold),
]

if kind == "django-asgi":
    uvicorn.run(get_asgi_application(), port=port, log_level="warning")
else:
    run("127.0.0.1", port, get_wsgi_application(), threading=True)
