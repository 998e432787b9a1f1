"""What a checkout view would call."""

from django.db import transaction

from shop.models import Order
from shop.tasks import charge


@transaction.atomic
def place_order(merchant: str) -> None:
    """Store an order, and have it charged."""
    order = Order.objects.create(merchant=merchant)
    # With `delay`, a worker could look for the order before the commit, or after a rollback.
    charge.delay_on_commit(merchant, order.pk)
