"""The resource definitions of the Prometheus operator, from its Go module, or otherwise minimal ones.

They belong to the whole cluster, so they stay. Existing ones are not changed.
"""

from typing import Final

from tests.e2e import definitions

MODULE: Final = "github.com/prometheus-operator/prometheus-operator@v0.79.2"
GROUP: Final = "monitoring.coreos.com"
KINDS: Final = {"podmonitors": "PodMonitor", "prometheusrules": "PrometheusRule"}


def is_defined() -> bool:
    """Return whether the API server knows PodMonitors."""
    return definitions.is_defined(f"podmonitors.{GROUP}")


def define() -> None:
    """Make the API server know PodMonitors and PrometheusRules.

    Raises:
        Failed: it does not.
    """
    for plural, kind in KINDS.items():
        name, file = f"{plural}.{GROUP}", f"example/prometheus-operator-crd/{GROUP}_{plural}.yaml"
        if not definitions.is_defined(name):
            definitions.define(definitions.foreign_definition(MODULE, file, name, kind), name)
