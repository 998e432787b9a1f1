"""A small shop whose merchants are the tenants of its tasks."""

from shop.celery import app as app
