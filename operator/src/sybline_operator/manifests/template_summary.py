"""Summarises the inputs of a pod template, so that the reasons for a restart can be named.

The summary is an annotation of the template, and so of every pod. It cannot be derived from the template itself,
because the API server adds defaults. It is excluded from the template's hash, so that changing it restarts no member.
"""

import json
from dataclasses import asdict, dataclass, fields
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, digest

TEMPLATE_SUMMARY_ANNOTATION: Final = "sybline.io/made-of"


@dataclass(frozen=True, slots=True)
class TemplateSummary:
    """The inputs of one pod template. A new field needs a default, because older annotations lack it."""

    spec: str  # Digest of the user's spec. If only the template differs, the operator has changed.
    image: str
    resources: Json
    settings: Json  # The broker settings that need a restart.
    scheduling: str  # digests, because the values are too long for one line
    extras: str
    definitions: str = ""  # digest

    def annotation(self) -> str:
        """Serialise the summary as an annotation value."""
        return json.dumps(asdict(self), sort_keys=True, separators=(",", ":"))


def read_template_summary(annotation: str) -> TemplateSummary | None:
    """Parse an annotation, ignoring fields of later versions. Return None if it is invalid."""
    known = {field.name for field in fields(TemplateSummary)}
    try:
        return TemplateSummary(**{key: value for key, value in json.loads(annotation).items() if key in known})
    except AttributeError, TypeError, ValueError:  # a user edited it
        return None


def summarise_template(wanted: Wanted, settings: Json) -> TemplateSummary:
    """Summarise the desired template. `settings` are the broker settings that need a restart."""
    spec = wanted.spec
    scheduling = spec.scheduling.model_dump(exclude_defaults=True)
    extras: Json = {
        "podTemplate": spec.pod_template.model_dump(exclude_defaults=True),
        "pull": [spec.image_pull_policy, spec.image_pull_secrets],
        "tls": [spec.tls.enabled, spec.tls.client_auth],
    }
    if spec.pepper_secret_ref is not None:
        # Optional keys are added only when set, because a new key would look like a change to every older pod.
        extras["pepper"] = spec.pepper_secret_ref.model_dump()
    if spec.sessions.redis_if_selected is not None:
        extras["sessions"] = spec.sessions.model_dump(exclude_defaults=True)
    if spec.admin_secret_name:
        extras["adminSecret"] = spec.admin_secret_name
    if spec.run_as_platform_user:
        extras["platformUser"] = True
    if spec.logins:
        extras["logins"] = [spec.logins, spec.oidc and spec.oidc.model_dump(exclude_defaults=True)]
    if spec.tls.client_ca_secret_ref is not None:
        extras["clientCA"] = spec.tls.client_ca_secret_ref.model_dump()
    definitions = "" if spec.definitions is None else digest([spec.definitions.model_dump(), wanted.definitions])
    written = {
        "image": spec.image,
        "resources": spec.resources,
        "config": {key: settings[key] for key in sorted(settings) if key in spec.config},
        "scheduling": scheduling,
        "extras": extras,
        **({"definitions": definitions} if definitions else {}),
        **{section: settings[section] for section in spec.optional_ports},
    }
    return TemplateSummary(
        spec=digest(written),
        image=wanted.image,
        resources=spec.resources,
        settings=settings,
        scheduling=digest(scheduling),
        extras=digest(extras),
        definitions=definitions,
    )
