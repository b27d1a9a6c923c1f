"""Adapts the dashboard to Django."""

import contextlib
import inspect
import logging
from collections.abc import Callable
from typing import Any
from urllib.parse import unquote, urlencode

from asgiref.sync import async_to_sync
from django.apps import apps
from django.core.exceptions import PermissionDenied
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.http import Http404, HttpResponse, HttpResponseRedirect
from django.urls import NoReverseMatch, get_script_prefix, include, re_path, resolve, reverse
from django.utils.html import format_html
from django.views.decorators.csrf import csrf_exempt

from .._dashboard import pool
from .._dashboard.mount import (
    BAD_BODY,
    MAX_BODY_BYTES,
    DashboardCall,
    DashboardMount,
    DashboardUser,
    HttpError,
    Response,
    script_page,
)

_mounts: list[DashboardMount] = []  # complete once Django has loaded the URLconf

# The URL fragment selects the dashboard's screen. Only the browser knows it, and the login form
# would drop it, so this script appends it to the "next" parameter.
_LOGIN_SCRIPT = "location.replace(document.links[0].href + encodeURIComponent(location.hash))"


def hides_payloads() -> bool:
    """Returns True if any of the project's dashboards hides payloads."""
    return any(mount.hide_payloads for mount in _mounts)


def _view_at(url: str) -> Any:
    return resolve("/" + unquote(url).removeprefix(get_script_prefix())).func


def dashboard_url(request: Any) -> str | None:
    """Returns the dashboard's URL, or None if there is no dashboard or it would deny this user."""
    with contextlib.suppress(NoReverseMatch, HttpError):
        url: str = reverse("jobq-dashboard")
        # An earlier pattern, such as the admin's catch-all, may have taken the URL.
        if require_user := getattr(_view_at(url), "require_user", None):
            require_user(request)
            return url
    return None


def _admin_site_admits(request: Any) -> bool:
    """Applies the admin site's own rules, such as two-factor login, if the project has one."""
    if not apps.is_installed("django.contrib.admin"):
        return True
    from django.contrib import admin

    # A custom site can be mounted in place of admin.site, so find it through one of its views.
    try:
        url = reverse("admin:jsi18n")
    except NoReverseMatch:
        site = admin.site
    else:
        site = _view_at(url).admin_site
    return bool(site.has_permission(request))


def _authorize_superusers(request: Any) -> DashboardUser | None:
    if request.user.is_active and request.user.is_superuser and _admin_site_admits(request):
        return {"name": str(request.user.get_username()), "access": "write"}
    return None


def _redirect_to_login(request: Any) -> HttpResponse | None:
    """Returns a redirect to the admin's login page, if there is one and the user is signed out."""
    with contextlib.suppress(NoReverseMatch):
        if hasattr(request, "user") and request.user.is_anonymous:
            query = urlencode({"next": request.get_full_path()})
            url = f"{reverse('admin:login')}?{query}"
            if "text/html" not in request.headers.get("Accept", ""):
                return HttpResponseRedirect(url)
            link = format_html('<a href="{}">Log in</a>', url)
            status, headers, body = script_page(403, link, _LOGIN_SCRIPT)
            return HttpResponse(body, status=status, headers=headers)
    return None


def dashboard(
    database: str = DEFAULT_DB_ALIAS,
    *,
    authorize: Callable[[Any], Any] = _authorize_superusers,
    hide_payloads: bool = False,
    logger: logging.Logger | None = None,
) -> Any:
    """Returns the dashboard's URLs, for `path("admin/jobq-dashboard/", dashboard())`.

    Put that line before the admin site's URLs. To link to the page, reverse "jobq-dashboard".

    Args:
        database: The alias of the database that has jobq. The dashboard uses at most two
            connections at once, outside the request's transaction. It releases the request's own
            connection after `authorize`, as Django would at the end of the request.
        authorize: Called for every request with the `HttpRequest`, and can be async. Returns a
            `jobq.DashboardUser`. Any other result, `PermissionDenied` or `Http404` denies the
            request with status 403. Other exceptions are reported as an outage, with status 503.
            By default, only active superusers whom the admin site also admits have access, and they
            can make changes. The admin's Jobs pages also call it, to decide whether to show their
            link.
        hide_payloads: Hides payloads, headers, results, progress, logs and error messages, and
            disables searching them. The admin's Jobs pages then hide them too.
        logger: Receives errors, and a warning for each change. Defaults to the logger named
            "jobq.dashboard".

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: `database` is not in the `DATABASES` setting.
    """
    if database not in connections:
        raise ValueError(f"the DATABASES setting has no alias {database!r}")
    mount = DashboardMount(authorize, hide_payloads, logger)
    _mounts.append(mount)

    def run(plan: pool.QueryPlan) -> None:
        # We are in a dashboard thread, where Django's per-request cleanup doesn't run, so we have
        # to clean up the connection ourselves.
        connection = connections[database]
        connection.close_if_unusable_or_obsolete()
        try:
            with connection.cursor() as cursor, connection.wrap_database_errors:
                pool.run_on_psycopg(cursor.connection, plan)
        finally:
            connection.close_if_unusable_or_obsolete()

    def require_user(request: Any) -> DashboardUser:
        try:
            is_async = inspect.iscoroutinefunction(authorize)
            result = (async_to_sync(authorize) if is_async else authorize)(request)
        except PermissionDenied, Http404:
            result = None
        except Exception as error:
            result = error
        return mount.require_user(result)

    def serve(request: Any, path: str) -> Response:
        call = DashboardCall(require_user(request), request.method, path, request.headers)
        call.validate()
        # Release the connection that was used to load the user. Otherwise, waiting requests could
        # exhaust the pool and leave no connections for the dashboard's threads.
        if not connections[database].in_atomic_block:
            connections[database].close_if_unusable_or_obsolete()
        if call.method == "POST":
            try:
                call.set_body(request.read(MAX_BODY_BYTES + 1))
            except OSError:
                raise HttpError(*BAD_BODY) from None
        future = mount.submit(call, run)
        try:
            return future.result(pool.DATABASE_TIMEOUT)
        except TimeoutError:
            future.cancel()
            raise call.abandon() from None

    @csrf_exempt  # DashboardCall.validate() prevents CSRF without Django's token
    def view(request: Any, jobq_path: str = "", **prefix_arguments: object) -> Any:
        try:
            status, headers, body = serve(request, jobq_path)
        except HttpError as error:
            uses_admin_login = authorize is _authorize_superusers and not jobq_path
            if error.status == 403 and uses_admin_login and (login := _redirect_to_login(request)):
                return login
            status, headers, body = error.response(request.method)
        return HttpResponse(body, status=status, headers=headers)

    view.require_user = require_user  # for dashboard_url()
    if authorize is _authorize_superusers:
        # Like login_not_required(). A custom `authorize` may rely on LoginRequiredMiddleware.
        view.login_required = False
    for alias in connections:
        view = transaction.non_atomic_requests(alias)(view)
    return include(
        [re_path("^$", view, name="jobq-dashboard"), re_path("^(?P<jobq_path>.+)$", view)]
    )
