"""Tests the dashboard with Django's authentication. See tools/web/test/mounts for other tests."""

import base64
import hashlib
import re
from unittest import mock

from django.contrib import admin
from django.contrib.auth.models import Permission, User
from django.db import OperationalError, connection
from django.test import Client, TestCase, modify_settings, override_settings
from django.urls import path, reverse
from django.utils.html import strip_tags
from jobq.django import dashboard
from jobq.django.testing import run_tasks

from .tasks import echo, misbehave


class TwoFactorSite(admin.AdminSite):
    def has_permission(self, request):
        return super().has_permission(request) and "Second-Factor" in request.headers


urlpatterns = [path("dashboard/", dashboard()), path("büro/", TwoFactorSite("office").urls)]


@override_settings(
    AUTHENTICATION_BACKENDS=["django.contrib.auth.backends.AllowAllUsersModelBackend"]
)
class Dashboard(TestCase):
    def test_only_active_superusers_have_access(self):
        url = reverse("jobq-dashboard")
        self.assertRedirects(self.client.get(url), f"/admin/login/?next={url}")
        self.assertEqual(self.client.post(f"{url}api/me").status_code, 403)
        for user, status in [
            (User.objects.create_user("staff", is_staff=True), 403),
            (User.objects.create_superuser("former", is_active=False), 403),
            (User.objects.create_superuser("ada"), 200),
        ]:
            self.client.force_login(user)
            self.assertEqual(self.client.get(url).status_code, status, user)
        self.assertRedirects(self.client.get("/admin/jobq-dashboard"), url, 301)

    def test_superuser_is_denied_if_the_admin_site_refuses(self):
        self.client.force_login(User.objects.create_superuser("ada"))
        with mock.patch.object(admin.site, "has_permission", return_value=False):
            self.assertEqual(self.client.get(reverse("jobq-dashboard")).status_code, 403)

    @override_settings(ROOT_URLCONF=__name__)
    def test_custom_admin_site_decides_instead_of_the_default_site(self):
        self.client.force_login(User.objects.create_superuser("ada"))
        for headers, status in ({}, 403), ({"Second-Factor": "1"}, 200):
            self.assertEqual(self.client.get("/dashboard/", headers=headers).status_code, status)

    def test_database_outage_is_not_reported_as_an_expired_login(self):
        outage = mock.patch("django.contrib.auth.get_user", side_effect=OperationalError("host"))
        with outage:
            response = self.client.post("/admin/jobq-dashboard/api/me")
        self.assertContains(response, "The database is busy or unreachable", status_code=503)

    def test_browser_takes_the_url_fragment_through_the_login(self):
        response = self.client.get("/admin/jobq-dashboard/", headers={"Accept": "text/html"})
        link = 'href="/admin/login/?next=%2Fadmin%2Fjobq-dashboard%2F"'
        self.assertContains(response, link, status_code=403)
        script = re.search(rb"<script>(.*location.hash.*)</script>", response.content)[1]
        digest = base64.b64encode(hashlib.sha256(script).digest()).decode()
        self.assertIn(f"'sha256-{digest}'", response["Content-Security-Policy"])

    def test_admin_pages_link_to_the_dashboard_only_if_it_admits_the_user(self):
        staff = User.objects.create_user("staff", is_staff=True)
        staff.user_permissions.add(Permission.objects.get(codename="view_job"))
        self.client.force_login(staff)
        self.assertNotContains(self.client.get("/admin/jobq/job/"), "Open the dashboard")

    def test_admin_pages_omit_the_link_if_the_admin_shadows_the_dashboard(self):
        class Urls:
            urlpatterns = (path("admin/", admin.site.urls), path("admin/late/", dashboard()))

        self.client.force_login(User.objects.create_superuser("ada"))
        with self.settings(ROOT_URLCONF=Urls):
            self.assertNotContains(self.client.get("/admin/jobq/job/"), "Open the dashboard")

    def test_admin_pages_show_other_payloads_and_missing_ones(self):
        self.client.force_login(User.objects.create_superuser("ada"))
        done = echo.enqueue(1)
        with connection.cursor() as cursor:
            cursor.execute("SELECT jobq.alter_queue('default', keep_payload => false)")
            run_tasks()
            cursor.execute("""SELECT jobq.enqueue('default', '{"text": "hello"}')""")
            [own] = cursor.fetchone()
        self.assertContains(self.client.get(f"/admin/jobq/job/{done.id}/"), "were not retained")
        self.assertContains(self.client.get(f"/admin/jobq/job/{own}/"), "hello")

    def test_search_finds_a_task_whatever_the_order_of_its_arguments(self):
        tasks = [echo.enqueue(value) for value in ({"a": 7, "bb": 1}, {"bb": "\0", "a": 7})]
        found = "SELECT job_id::text FROM jobq.list_jobs('default', has => %s)"
        with connection.cursor() as cursor:
            cursor.execute(found, ['{"args": [{"a": 7}]}'])
            self.assertEqual(cursor.fetchall(), [(task.id,) for task in tasks])

    def test_admin_pages_mask_and_hide_what_the_dashboard_does(self):
        self.client.force_login(User.objects.create_superuser("ada"))
        dead, done = misbehave.enqueue("sql"), echo.enqueue({"password": "hunter2"})
        run_tasks()
        script = self.client.get("/admin/jobq/job/mask.js")
        self.assertContains(script, "export function masked(")
        self.assertContains(script, "export function unwrapped(")
        pages = {f"{done.id}/": "hunter2", f"{dead.id}/": "by zero"}
        pages["?queue=default&state=dead"] = "by zero"
        for page, secret in pages.items():
            response = self.client.get(f"/admin/jobq/job/{page}")
            self.assertContains(response, secret)
            self.assertNotIn(secret, strip_tags(response.text))  # only mask.js displays it
            self.assertContains(response, 'href="/admin/jobq-dashboard/"')
            with mock.patch("jobq.django._dashboard._mounts", []):
                dashboard(hide_payloads=True)
                self.assertNotContains(self.client.get(f"/admin/jobq/job/{page}"), secret)

    def test_admin_pages_have_no_inline_style(self):
        self.client.force_login(User.objects.create_superuser("ada"))
        self.assertNotContains(self.client.get("/admin/jobq/job/"), "<style")
        self.assertContains(self.client.get("/admin/jobq/job/jobs.css"), "#jobq-jobs")

    def test_url_cannot_hide_the_admin_pages_of_an_application(self):
        self.assertFalse(reverse("jobq-dashboard").split("/")[2].isidentifier())

    @modify_settings(
        MIDDLEWARE={
            "append": [
                "django.middleware.csrf.CsrfViewMiddleware",
                "django.contrib.auth.middleware.LoginRequiredMiddleware",
            ]
        }
    )
    def test_dashboard_works_with_login_and_csrf_middleware(self):
        client = Client(enforce_csrf_checks=True, headers={"Jobq-Token": "none"})
        self.assertRegex(client.get("/admin/jobq-dashboard/").url, "^/admin/login/")
        client.force_login(User.objects.create_superuser("ada"))
        response = client.post("/admin/jobq-dashboard/api/me", "{}", "text/plain")
        self.assertEqual(response.json()["user"], {"name": "ada", "access": "write"})
