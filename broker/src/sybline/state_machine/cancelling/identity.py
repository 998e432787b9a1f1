"""Reads the id and the stamps of a job. These are rules of the state machine, so a change needs a new version.

As in `jobs/retries.py`, a body is searched and not parsed.
"""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from sybline.amqp_codec.fields import to_json
from sybline.amqp_codec.properties import has_property, split_properties
from sybline.jobs.cancelling import LINEAGE_HEADER, ORIGIN_DIGITS_MAX, format_stamp
from sybline.jobs.frameworks import CELERY, TASKIQ
from sybline.jobs.retries import has_retry_headers, is_retry_body
from sybline.state_machine.metadata.header_values import header_finder, is_amqp_header_set
from sybline.state_machine.results.table import hash_key
from sybline.util.text import as_text

_CELERY_ID: Final = re.compile(rb"\x04taskS\0\0\0[^\0]+\x02idS\0\0\0([\x01-\x7f])")  # Most jobs take this shortcut.
_TABLE: Final = b"F\0"  # The start of a nested AMQP table, which may have an id of its own.
_STAMPS: Final = re.compile(rb"\x06stampsF(?!\0\0\0\0)")  # Most tasks have an empty table.
_ORIGIN: Final = LINEAGE_HEADER.encode()
_STRING: Final = rb'("(?:[^"\\]|\\.)*+")'
_ID_IN_BODY: Final = re.compile(
    rb'(?=\{.*?"actor_name":).*"message_id": ?%b' % _STRING  # dramatiq's id follows the job's arguments.
    + rb'|\{"body": (?>.*?"headers": \{"lang": ).*?"id": %b' % _STRING,  # The envelope of sybline://.
    re.DOTALL,
)


class JobIdentity(NamedTuple):
    """The digests by which a job can be cancelled."""

    id: bytes  # It is empty if the message has none.
    stamps: tuple[bytes, ...]
    has_framework: bool

    @property
    def digests(self) -> tuple[bytes, ...]:
        return (self.id, *self.stamps) if self.id else ()


def hash_stamp(vhost: int, stamp: str) -> bytes:
    """Return the digest of what `format_stamp` returns. That of an id is the hash of its result's key."""
    return hash_key(vhost, stamp.encode(errors="replace").decode(), b"stamp")


def may_have_ids(bodies: memoryview, sets: Iterable[bytes]) -> bool:
    """Return False if none of a publish's messages has an id. That is much quicker than `read_identity`."""
    for stored in sets:
        if b"task" in stored or b"message-id" in stored:
            return True
        if is_amqp_header_set(stored) and has_property(stored[1:3], "message-id"):
            return True
    return _may_have_id_in_body(bodies)


def _may_have_id_in_body(body: memoryview) -> bool:
    """The regular expression takes a hundred times as long to find nothing."""
    return b'"actor_name":' in (data := bytes(body)) or b'{"lang": ' in data


def read_identity(vhost: int, body: memoryview, stored: bytes) -> JobIdentity:
    """Return the identity of a message with a valid header set."""
    if (found := _CELERY_ID.search(stored)) is not None and stored.find(_TABLE, 0, at := found.end()) < 0:
        job_id, has_framework = stored[at : at + found[1][0]], True
    else:
        job_id, has_framework = _find_id(body, stored)
    stamps = _read_stamps(vhost, stored) if _STAMPS.search(stored) else ()
    return JobIdentity(job_id and hash_key(vhost, job_id.decode(errors="replace")), stamps, has_framework)


def _find_id(body: memoryview, stored: bytes) -> tuple[bytes, bool]:
    find = header_finder(stored)
    for framework in (CELERY, TASKIQ) if stored else ():
        if find(framework.name):
            return as_text(find(framework.id)).encode(errors="replace"), True
    if _may_have_id_in_body(body) and (found := _ID_IN_BODY.match(body)) is not None:
        with suppress(ValueError):  # It only looks like a job.
            return json.loads(found[1] or found[2]).encode(errors="replace"), True
    properties = split_properties(stored[1:]) if is_amqp_header_set(stored) else {}
    return properties.get("message-id") or as_text(find("message-id")).encode(errors="replace"), False


def _read_stamps(vhost: int, stored: bytes) -> tuple[bytes, ...]:
    stamps = to_json(header_finder(stored)("stamps"))
    return tuple(
        hash_stamp(vhost, format_stamp(name, each))
        for name, values in (stamps.items() if isinstance(stamps, dict) else ())
        for each in (values if isinstance(values, list) else (values,))
    )


def read_origin(stored: bytes) -> int | None:
    """Return the origin that a message has inherited, or None."""
    text = as_text(header_finder(stored)(LINEAGE_HEADER)) if _ORIGIN in stored else ""
    return int(text) if text.isascii() and text.isdigit() and len(text) <= ORIGIN_DIGITS_MAX else None


def is_retry(body: memoryview, stored: bytes) -> bool:
    """Return whether its framework has counted a retry in a message."""
    return bool(has_retry_headers(header_finder(stored))) or is_retry_body(body)
