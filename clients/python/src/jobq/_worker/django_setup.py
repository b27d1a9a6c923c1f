"""Sets up Django for `python -m jobq`, in the worker and in each of its child processes."""

import importlib.util
import os


def set_up_django() -> None:
    """Loads the project that DJANGO_SETTINGS_MODULE names, so that jobs can import its models."""
    if os.environ.get("DJANGO_SETTINGS_MODULE") and importlib.util.find_spec("django"):
        import django

        from .django_pools import prepare_pools

        django.setup()
        prepare_pools()
