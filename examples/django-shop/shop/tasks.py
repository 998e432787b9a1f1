"""The shop's background jobs."""

import logging
import random
import time

from celery import Task, shared_task
from django.conf import settings

from shop.models import Order

log = logging.getLogger(__name__)


@shared_task(tenant="merchant")
def charge(merchant: str, order: int) -> None:
    """Take the payment of an order."""
    log.info("charging order %s", order)
    time.sleep(1.5 if settings.INCIDENT.exists() else 0.3)
    Order.objects.filter(pk=order).update(is_paid=True)
    send_invoice.delay(order)  # It inherits the tenant.
    update_report.apply_async([merchant], countdown=10)


@shared_task(bind=True, autoretry_for=(ConnectionError,), max_retries=1, default_retry_delay=2)
def send_invoice(self: Task, order: int) -> None:
    """Mail an invoice. Some need a second attempt. During an incident all fail, and become dead letters."""
    if settings.INCIDENT.exists():
        raise PermissionError(f"the mail server denies /invoices/{order}.pdf")
    if not self.request.retries and random.random() < 0.3:
        raise ConnectionError("the mail server is busy")


@shared_task(unique=True, unique_until="delivery")
def update_report(merchant: str) -> int:
    """Count a merchant's paid orders, once for a whole burst of them."""
    return Order.objects.filter(merchant=merchant, is_paid=True).count()


@shared_task(unique=True)
def sync_stock() -> None:
    """Poll the warehouse for its stock. During an incident this task hangs, and the next polls must not pile up."""
    while settings.INCIDENT.exists():
        time.sleep(0.5)


@shared_task(bind=True)
def count_unpaid(self: Task) -> None:
    """Log the number of unpaid orders. Every worker schedules it, and each occurrence runs once."""
    unpaid = Order.objects.filter(is_paid=False).count()
    log.info("%s orders are unpaid at %s", unpaid, self.request.get("x-sybline-due"))


@shared_task
def export_orders(name: str) -> None:
    """Take three minutes, which a deployment must wait for."""
    log.info("exporting %s", name)
    time.sleep(180)
