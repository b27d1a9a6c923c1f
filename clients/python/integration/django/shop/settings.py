"""Test project settings. The PG* environment variables select the server and role."""

import os

NAME = os.environ.get("SHOP_DATABASE", "shop")  # set by tests that start a worker process
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": NAME}}
DATABASES["other"] = {**DATABASES["default"], "TEST": {"MIRROR": "default"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
SECRET_KEY = "only for tests"
ROOT_URLCONF = "shop.urls"
STATIC_URL = "static/"

INSTALLED_APPS = [
    "shop",
    *(f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "sessions")),
    *("django.contrib.messages", "django.contrib.staticfiles"),
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]

INSTALLED_APPS += ["jobq.django"]
TASKS = {"default": {"BACKEND": "jobq.django.Backend"}}

DATABASES["default"].setdefault("OPTIONS", {})["pool"] = {"min_size": 1, "max_size": 10}
DATABASES["default"] |= {"CONN_MAX_AGE": 0, "CONN_HEALTH_CHECKS": True}

TASKS["default"]["QUEUES"] = ["default", "billing"]
TASKS["default"].setdefault("OPTIONS", {})["keep_completed"] = "7 days"
TASKS["default"]["OPTIONS"] |= {
    "around_enqueue": ["shop.middleware.send_language"],
    "around_job": ["shop.middleware.use_language"],
}
