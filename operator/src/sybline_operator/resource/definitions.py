"""The CRDs of the operator, as text."""

from importlib import resources


def read_crds() -> list[str]:
    """Return every CRD, that of SyblineCluster first."""
    files = (each for each in resources.files(__package__).iterdir() if each.name.endswith("crd.yaml"))
    ordered = sorted(files, key=lambda each: (each.name != "crd.yaml", each.name))
    return [each.read_text(encoding="utf-8") for each in ordered]
