"""The shop's data."""

from django.db import models


class Order(models.Model):
    merchant = models.CharField(max_length=50)
    is_paid = models.BooleanField(default=False)
