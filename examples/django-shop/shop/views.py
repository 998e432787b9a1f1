"""A support page that lists one merchant's failed tasks, and retries them. A real shop would require a login."""

from functools import cache
from heapq import merge
from itertools import islice

from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render

import sybline

FAILED = [f"{each.name}-dlq" for each in settings.CELERY_TASK_QUEUES]
SHOWN = 50


@cache
def broker() -> sybline.BlockingBroker:
    """Return the connection that all requests of this process share."""
    return sybline.connect(settings.SYBLINE_URL, timeout=10).blocking()


def failed_tasks(request: HttpRequest, merchant: str) -> HttpResponse:
    """Show the newest failures. The button retries all of this merchant's, and nobody else's."""
    page: dict[str, object] = {"merchant": merchant}
    try:
        if request.method == "POST":
            changes = [broker().redrive_jobs(queue, group=merchant) for queue in FAILED]
            page["retried"] = sum(each.changed for each in changes)
            page["kept"] = sum(each.kept for each in changes)
        page["count"] = sum(broker().count_jobs(queue, group=merchant) for queue in FAILED)
        listings = [broker().jobs(queue, group=merchant, newest_first=True) for queue in FAILED]
        page["tasks"] = list(islice(merge(*listings, key=lambda job: job.at, reverse=True), SHOWN))
    except sybline.BrokerError as error:
        page["error"] = error
    return render(request, "failed_tasks.html", page, status=503 if "error" in page else 200)
