"""A Celery application with `setup`. As a program, it prints the result of a delayed task."""

import os

from celery import Celery

import sybline.celery

app = Celery("use_celery", broker=os.environ["BROKER"], backend="rpc://")
sybline.celery.setup(app)


@app.task
def add(first, second):
    return first + second


if __name__ == "__main__":
    print(add.apply_async((2, 3), countdown=0.1).get(timeout=60))
