"""Tasks that only a job imports. See test_limits.py."""

from django.tasks import task

from shop.models import Order


@task(max_attempts=1)
def once(label):
    Order.objects.create(address=label)
    raise OSError


@task(max_attempts=3)
def thrice(label):
    once.call(label)


alias = once
