"""A job whose module imports a model, for `python -m jobq`."""

import jobq

from shop.models import Order


@jobq.job(queue="plain")
def count_orders():
    return Order.objects.count()
