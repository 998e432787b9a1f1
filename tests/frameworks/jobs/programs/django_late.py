"""A module of tasks that no worker imports at its start."""

from django.tasks import task


@task(takes_context=True, retries=1, retry_backoff=0)
def echo(context, value):
    if context.attempt == 1:
        raise ConnectionError
    return value
