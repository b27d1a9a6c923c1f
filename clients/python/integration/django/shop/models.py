"""An order model. Placing an order enqueues a job in the same transaction."""

from django.db import connection, models, transaction


class Order(models.Model):
    address = models.TextField()


@transaction.atomic
def place_order(address):
    order = Order.objects.create(address=address)
    with connection.cursor() as cursor:
        cursor.execute("SELECT jobq.enqueue('mail', to_jsonb(%s::text))", [address])
    return order
