"""Merges the user's labels and annotations into an object's metadata. Pure.

An annotation records the merged keys. A key removed from the spec can then be removed from objects that the operator
only patches, such as pods and PVCs, without touching keys set by other programs.
"""

import json
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.resource.metadata import Metadata

KEYS_ANNOTATION: Final = "sybline.io/user-metadata"
_SECTIONS: Final = ("labels", "annotations")


def with_user_metadata(about: Json, given: Metadata, *, overridden_by: Metadata | None = None) -> Json:
    """Return the metadata `about` with the labels and annotations of `given` replacing previously merged ones.

    The keys of `overridden_by` are left as they are, because a more specific field of the spec sets them.
    """
    before, recorded = _recorded_keys(about), {}
    sections: Json = {}
    for section in _SECTIONS:
        specific = getattr(overridden_by or Metadata(), section)
        entries = {key: value for key, value in getattr(given, section).items() if key not in specific}
        stale = {KEYS_ANNOTATION, *before[section]} - specific.keys()
        sections[section] = {key: value for key, value in (about.get(section) or {}).items() if key not in stale}
        sections[section] |= entries
        if entries:
            recorded[section] = sorted(entries)
    if recorded:
        sections["annotations"][KEYS_ANNOTATION] = json.dumps(recorded, separators=(",", ":"))
    others = {key: value for key, value in about.items() if key not in _SECTIONS}
    return {**others, **{section: entries for section, entries in sections.items() if entries}}


def user_metadata_patch(about: Json, given: Metadata, *, overridden_by: Metadata | None = None) -> Json | None:
    """Return the merge patch that updates the user's entries on a stored object, or None if they are up to date."""
    desired = with_user_metadata(about, given, overridden_by=overridden_by)
    patch = {}
    for section in _SECTIONS:
        old, new = about.get(section) or {}, desired.get(section, {})
        if changed := {key: new.get(key) for key in sorted(old.keys() | new.keys()) if old.get(key) != new.get(key)}:
            patch[section] = changed
    return {"metadata": {"uid": about["uid"], **patch}} if patch else None


def _recorded_keys(about: Json) -> dict[str, list[str]]:
    try:
        recorded = json.loads((about.get("annotations") or {}).get(KEYS_ANNOTATION, "{}"))
        return {section: [str(key) for key in recorded.get(section, ())] for section in _SECTIONS}
    except AttributeError, TypeError, ValueError:  # A user edited it; the next merge writes it again.
        return {section: [] for section in _SECTIONS}
