"""Session tokens and consumer ids."""

import hashlib
import uuid

from sybline.auth.tokens import hash_token, new_consumer_id, new_token


def test_token_is_a_version_4_uuid() -> None:
    token = new_token()
    assert str(uuid.UUID(token)) == token
    assert uuid.UUID(token).version == 4


def test_tokens_and_consumer_ids_are_unique() -> None:
    assert len({new_token() for _ in range(1000)}) == 1000
    assert len({new_consumer_id() for _ in range(1000)}) == 1000


def test_token_digest_is_sha256() -> None:
    assert hash_token("abc") == hashlib.sha256(b"abc").digest()


def test_consumer_id_has_sixteen_bytes() -> None:
    assert len(new_consumer_id()) == 16
