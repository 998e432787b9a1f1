"""A support page that lists one merchant's failed tasks, and retries them. A real shop would require a login."""

from functools import cache
from itertools import islice

from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render

import sybline

FAILED = "shop-dlq"


@cache
def broker() -> sybline.BlockingBroker:
    """Return the connection that all requests of this process share."""
    return sybline.connect(settings.SYBLINE_URL, timeout=10).blocking()


def failed_tasks(request: HttpRequest, merchant: str) -> HttpResponse:
    """Show the newest failures. The button retries all of this merchant's, and nobody else's."""
    page: dict[str, object] = {"merchant": merchant}
    try:
        if request.method == "POST":
            page["retried"] = broker().redrive_jobs(FAILED, group=merchant)
        page["count"] = broker().count_jobs(FAILED, group=merchant)
        page["tasks"] = list(islice(broker().jobs(FAILED, group=merchant, newest_first=True), 50))
    except sybline.BrokerError as error:
        page["error"] = error
    return render(request, "failed_tasks.html", page, status=503 if "error" in page else 200)
