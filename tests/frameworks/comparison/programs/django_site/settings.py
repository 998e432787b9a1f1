"""Django on SQLite. django-tenants tracks the current schema there too, although all schemas share their tables."""

from observing import OPTIONS

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["django.contrib.contenttypes", "django_celery_results"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
ORIGINAL_BACKEND = "django.db.backends.sqlite3"
_options = {"timeout": 60, "transaction_mode": "IMMEDIATE", "init_command": "PRAGMA synchronous=OFF"}
DATABASES = {name: {"ENGINE": ORIGINAL_BACKEND, "NAME": "db", "OPTIONS": _options} for name in ("default", "tables")}
if "schemas" in OPTIONS["packages"]:
    INSTALLED_APPS.append("django_site")
    DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
    TENANT_MODEL = "django_site.Customer"
if "beat" in OPTIONS["packages"]:
    INSTALLED_APPS.append("django_celery_beat")
    TIME_ZONE = "UTC"
