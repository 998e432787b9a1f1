"""A chord in django-celery-results ends although the database fails while its last part is counted."""

import subprocess

from tests.frameworks.comparison import environments
from tests.support.waiting import HANG_S

PROGRAM = """
import celery, django, django.conf, django.db, sybline.celery
from celery.app.task import Context
from django.core.management import call_command

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}
django.conf.settings.configure(INSTALLED_APPS=["django_celery_results"], DATABASES={"default": database})
django.setup()
call_command("migrate", verbosity=0)
app = celery.Celery("shop", broker="amqp://127.0.0.1:1", backend="django-db")
sybline.celery.setup(app)


@app.task
def total():
    pass


body = total.si().set(task_id="body")
app.backend.apply_chord(("group", [app.AsyncResult("part")]), body)


def end_part():
    app.backend.mark_as_failure("part", LookupError(), request=Context(id="part", group="group", chord=body))


def fail_for_body(execute, sql, values, *rest):
    if "body" in (values or ()):
        raise django.db.InterfaceError("connection already closed")
    return execute(sql, values, *rest)


with django.db.connection.execute_wrapper(fail_for_body):
    try:
        end_part()
    except django.db.InterfaceError:
        print("raised")
end_part()
print(app.backend.get_state("body"))
"""


def test_body_fails_when_the_last_part_is_reported_again(tmp_path):
    command = [environments.python(), "-c", PROGRAM]
    assert subprocess.check_output(command, cwd=tmp_path, text=True, timeout=HANG_S).split() == ["raised", "FAILURE"]
