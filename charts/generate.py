"""Generates files from the version, the resource definition and the charts; `make manifest` writes, tests compare.

- the version of pyproject.toml in the charts, and in the image tags of examples and docs;
- the definition as a template of `sybline-operator`, which keeps it when the release is deleted;
- the schema of the values of `sybline-cluster`, strict, from the schema of the spec;
- `operator/install.yaml`, the operator's chart for users without Helm;
- the Grafana dashboards of `dashboards.py`.
"""

import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Final

from charts import dashboards
from sybline_operator.__main__ import CRDS
from sybline_operator.json_object import Json
from sybline_operator.names import KIND
from sybline_operator.resource.definitions import build_crds, format_crd, read_crds

CHARTS: Final = Path(__file__).parent
DEFINITION: Final = CHARTS / "sybline-operator/templates/crd.yaml"
SCHEMA: Final = CHARTS / "sybline-cluster/values.schema.json"
MANIFEST: Final = CHARTS.parent / "operator/install.yaml"
NAMESPACE: Final = "sybline-system"
# A Helm 3 that was built by `go install` assumes Kubernetes 1.20, which the charts reject.
KUBE_VERSION_FLAG: Final = "--kube-version=1.34.0"
HELM_TEMPLATE: Final = ("helm", "template", KUBE_VERSION_FLAG)
HELM_S: Final = 60.0
VERSION: Final = tomllib.loads((CHARTS.parent / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
_VERSIONED: Final = (
    "README.md",
    "charts/*/Chart.yaml",
    "charts/*/values.yaml",
    "compose.yaml",
    "docs/docker.md",
    "docs/kubernetes-clusters.md",
    "docs/tutorials/kubernetes.md",
    "examples/**/*.yaml",
    "examples/*/Dockerfile",
)
_VERSION_IN_TEXT: Final = re.compile(
    r"(^version: |^appVersion: |\b(?:sybline(?:-operator)?|django-shop):)\d+\.\d+\.\d+", re.MULTILINE
)


# Annotations that keep the definition, for Helm, Argo CD and Flux. Argo CD heeds Helm's annotation only when an
# application is deleted.
_KEPT: Final = {
    "helm.sh/resource-policy": "keep",
    "argocd.argoproj.io/sync-options": "Prune=false",
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
}
_MANIFEST_HEAD: Final = f"""\
# The operator without Helm: kubectl apply --server-side -f operator/install.yaml
# To remove it, use the selector. Without the selector, every SyblineCluster of every namespace is deleted, too.
#   kubectl delete -f operator/install.yaml -l app.kubernetes.io/name=sybline-operator
# Generated from charts/sybline-operator by `make manifest`.
apiVersion: v1
kind: Namespace
metadata:
  name: {NAMESPACE}
  labels:
    pod-security.kubernetes.io/enforce: restricted
"""


def versioned_files() -> dict[Path, str]:
    """Return the files that name this release, each with the text that it must have."""
    paths = (path for pattern in _VERSIONED for path in CHARTS.parent.glob(pattern))
    return {path: _VERSION_IN_TEXT.sub(rf"\g<1>{VERSION}", path.read_text(encoding="utf-8")) for path in paths}


def definition() -> str:
    """Return the template of the resource definitions."""
    crds = ({**crd, "metadata": {**crd["metadata"], "annotations": _KEPT}} for crd in build_crds().values())
    kept = "---\n".join(map(format_crd, crds))
    return f"{{{{- if .Values.crd.install }}}}\n{kept}{{{{- end }}}}\n"


def values_schema() -> str:
    """Return the schema of the values of `sybline-cluster`."""
    versions = build_crds()[KIND]["spec"]["versions"]
    spec = versions[0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    texts = {"type": "object", "additionalProperties": {"type": "string"}}
    schema = {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "type": "object",
        "additionalProperties": False,
        "required": ["spec"],
        "properties": {
            "name": {"type": "string", "maxLength": 52, "description": "Name of the cluster. Default: the release's."},
            "labels": {**texts, "description": "Labels of the resource."},
            "annotations": {**texts, "description": "Annotations of the resource, such as an approval."},
            "spec": strict(spec),
            "global": {"type": "object"},
            "enabled": {"type": "boolean", "description": "For the condition of a chart that contains this one."},
        },
    }
    return json.dumps(schema, indent=2) + "\n"


def strict(schema: Json) -> Json:
    """Return a schema of Kubernetes as one of JSON Schema in which a misspelt key is an error."""
    found = {
        key: value
        for key, value in schema.items()
        if not key.startswith("x-kubernetes-") and key not in ("properties", "items", "format")
    }
    if isinstance(schema.get("additionalProperties"), dict):
        found["additionalProperties"] = strict(schema["additionalProperties"])
    if "properties" in schema:
        parts = schema["properties"].items()
        found["properties"] = {name: strict(part) for name, part in parts}
        found["additionalProperties"] = bool(schema.get("x-kubernetes-preserve-unknown-fields"))
    if "items" in schema:
        found["items"] = strict(schema["items"])
    return found


def manifest() -> str:
    """Return the operator's chart, rendered with its defaults.

    Raises:
        OSError, subprocess.SubprocessError: Helm is missing, or refuses the chart.
    """
    rendered = subprocess.run(  # noqa: S603 - fixed words
        [*HELM_TEMPLATE, "sybline-operator", str(CHARTS / "sybline-operator"), "-n", NAMESPACE],
        capture_output=True,
        text=True,
        check=True,
        timeout=HELM_S,
    ).stdout
    return _MANIFEST_HEAD + rendered.replace(
        "app.kubernetes.io/managed-by: Helm", "app.kubernetes.io/managed-by: kubectl"
    )


def main() -> int:
    """Write all files."""
    for path, text in versioned_files().items():
        path.write_text(text, encoding="utf-8")
    DEFINITION.write_text(definition(), encoding="utf-8")
    CRDS.write_text("---\n".join(read_crds()), encoding="utf-8")
    SCHEMA.write_text(values_schema(), encoding="utf-8")
    MANIFEST.write_text(manifest(), encoding="utf-8")
    for name, text in dashboards.dashboards().items():
        (dashboards.FOLDER / name).write_text(text, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
