"""Tests the dashboard with Django's authentication. See tools/web/test/mounts for other tests."""

from django.contrib.auth.models import User
from django.test import Client, TestCase, modify_settings, override_settings
from django.urls import reverse


@override_settings(
    AUTHENTICATION_BACKENDS=["django.contrib.auth.backends.AllowAllUsersModelBackend"]
)
class Dashboard(TestCase):
    def test_only_active_superusers_have_access(self):
        url = reverse("jobq-dashboard")
        self.assertEqual(self.client.get(url).status_code, 403)
        for user, status in [
            (User.objects.create_user("staff", is_staff=True), 403),
            (User.objects.create_superuser("former", is_active=False), 403),
            (User.objects.create_superuser("ada"), 200),
        ]:
            self.client.force_login(user)
            self.assertEqual(self.client.get(url).status_code, status, user)
        self.assertRedirects(self.client.get("/admin/jobs"), url, 301)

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
        self.assertEqual(client.get("/admin/jobs/").status_code, 302)
        client.force_login(User.objects.create_superuser("ada"))
        response = client.post("/admin/jobs/api/me", "{}", "text/plain")
        self.assertEqual(response.json()["user"], {"name": "ada", "access": "write"})
