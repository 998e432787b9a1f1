"""Builds the PodMonitor, which tells the Prometheus operator where members serve metrics and how to trust them."""

from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, metadata
from sybline_operator.names import CLUSTER_LABEL

API_VERSION: Final = "monitoring.coreos.com/v1"
KIND: Final = "PodMonitor"


def pod_monitor(wanted: Wanted) -> Json:
    """Return the PodMonitor. It selects all member pods, including unready ones."""
    asked, names = wanted.spec.monitoring, wanted.names
    return {
        "apiVersion": API_VERSION,
        "kind": KIND,
        "metadata": metadata(wanted, names.pod_monitor, labels=asked.labels),
        "spec": {
            "selector": {"matchLabels": names.selector},
            "podTargetLabels": [CLUSTER_LABEL],
            "podMetricsEndpoints": [
                {"port": "http", "path": "/metrics", "interval": asked.interval, **_scrape_scheme_and_tls(wanted)}
            ],
        },
    }


def _scrape_scheme_and_tls(wanted: Wanted) -> Json:
    if not wanted.spec.tls.enabled:
        return {"scheme": "http"}
    trusted = {"configMap": {"name": wanted.names.client_ca_config_map, "key": "ca.crt"}}
    # Prometheus connects to the pods' addresses, which no certificate contains.
    tls = {"ca": trusted, "serverName": wanted.names.client_host}
    if secret := wanted.spec.monitoring.secret_name:
        tls["cert"] = {"secret": {"name": secret, "key": "tls.crt"}}
        tls["keySecret"] = {"name": secret, "key": "tls.key"}
    return {"scheme": "https", "tlsConfig": tls}
