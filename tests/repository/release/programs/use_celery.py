"""A Celery application that imports sybline only over AMQP. As a program, it prints the result of a delayed task."""

import os

from celery import Celery

app = Celery("use_celery", broker=os.environ["BROKER"], backend="rpc://")
if os.environ["BROKER"].startswith("amqp"):
    import sybline.celery

    sybline.celery.setup(app)


@app.task
def add(first, second):
    return first + second


if __name__ == "__main__":
    print(add.apply_async((2, 3), countdown=0.1).get(timeout=60))
