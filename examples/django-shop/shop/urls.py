"""The shop's pages."""

from django.urls import path

from shop.views import failed_tasks

urlpatterns = [path("merchants/<slug:merchant>/failed/", failed_tasks)]
