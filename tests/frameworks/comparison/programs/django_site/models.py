"""The tenants of django-tenants."""

from django_tenants.models import TenantMixin


class Customer(TenantMixin):
    auto_create_schema = False
