"""Adds the packages of `OPTIONS` to an application, as their manuals say. Each exporter is a mock that makes notes."""

import os
from weakref import WeakValueDictionary

from amqp_hooks import append_header_in_py_amqp
from observing import OPTIONS, note

PACKAGES = OPTIONS.get("packages", ())


def start_sentry(**integration_options):
    import sentry_sdk
    from sentry_sdk.integrations.celery import CeleryIntegration
    from sentry_sdk.transport import Transport

    class Mock(Transport):
        def capture_envelope(self, envelope):
            for item in envelope.items:
                sent = item.payload.json or {}
                if item.type == "event" and "exception" in sent:
                    note(f"Sentry errors of {sent.get('transaction')}", sent["exception"]["values"][-1]["type"])
                elif item.type == "check_in":
                    note(f"Sentry check-ins of {sent['monitor_slug']}", sent["status"])

    def sample(context):
        span = context.get("transaction_context") or context["span_context"]
        if "celery_job" in context:
            note(f"Sentry spans of {context['celery_job']['task']}", _describe("run", span.get("parent_span_id")))
        return 1

    sentry_sdk.init(
        os.environ["MOCK_URL"].replace("//", "//key@") + "/1",
        transport=Mock,
        traces_sampler=sample,
        default_integrations=False,
        integrations=[CeleryIntegration(**integration_options)],
        send_client_reports=False,
    )


def start_ddtrace():
    for feature in ("INSTRUMENTATION_TELEMETRY", "REMOTE_CONFIGURATION", "CRASHTRACKING", "TRACE_STATS_COMPUTATION"):
        os.environ[f"DD_{feature}_ENABLED"] = "false"
    os.environ["DD_TRACE_AGENT_URL"] = os.environ["MOCK_URL"]
    os.environ["DD_DOGSTATSD_URL"] = f"unix://{os.getcwd()}/statsd"
    os.environ["DD_CELERY_DISTRIBUTED_TRACING"] = "true"
    import ddtrace
    from celery import Task
    from ddtrace.trace import TraceFilter, tracer

    class Mock(TraceFilter):
        def process_trace(self, trace):
            for span in trace:
                note(f"ddtrace spans of {span.resource}", _describe(span.name, span.parent_id, span.error))

    tracer.configure(trace_processors=[Mock()])
    ddtrace.patch(celery=True)
    Task.__dd_task_span = WeakValueDictionary()  # Two threads could each create a task's first one, and lose a span.


def start_opentelemetry():
    # The provider's hook for forks uses a pool of threads. It hangs unless that module's own hook has run first.
    import concurrent.futures.thread  # noqa: F401

    from opentelemetry.instrumentation.celery import CeleryInstrumentor
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider, export

    class Mock(export.SpanExporter):
        def export(self, spans):
            for span in spans:
                action, task = span.name.split("/")
                note(f"OpenTelemetry spans of {task}", _describe(action, span.parent, not span.status.is_ok))
            return export.SpanExportResult.SUCCESS

    provider = TracerProvider(resource=Resource.get_empty())
    provider.add_span_processor(export.SimpleSpanProcessor(Mock()))
    CeleryInstrumentor().instrument(tracer_provider=provider)


def _describe(action, parent, has_failed=False):
    return f"{action}/{'child' if parent else 'root'}{'/failed' if has_failed else ''}"


def start_django():
    import django

    os.environ["DJANGO_SETTINGS_MODULE"] = "django_site.settings"
    django.setup()


def create_tables():
    from django.apps import apps
    from django.db import connections

    with connections["tables"].schema_editor() as editor:
        for model in apps.get_models():
            editor.create_model(model)


def start_packages():
    """Start the packages, and return the class of the application."""
    starts = {
        "sentry": start_sentry,
        "ddtrace": start_ddtrace,
        "opentelemetry": start_opentelemetry,
        "header": append_header_in_py_amqp,
        "results": start_django,
        "schemas": start_django,
    }
    for name in PACKAGES:
        if name in starts:
            starts[name]()
    if "schemas" in PACKAGES:
        from tenant_schemas_celery.app import CeleryApp as Celery
    else:
        from celery import Celery
    return Celery
