"""The passwords of imported users."""

from base64 import b64encode
from dataclasses import replace
from typing import Any

import pytest

from tests.support.rabbitmq_exports import EMPTY, imported


def text(size: int) -> str:
    return b64encode(bytes(4 + size)).decode()


def import_user(**fields: Any) -> tuple[dict[str, Any], str]:
    permission = {"user": "u", "configure": ".*", "write": ".*", "read": ".*"}
    wanted, reasons = imported({"users": [{"name": "u", **fields}], "permissions": [permission]})
    return wanted.users["u"], reasons.get("user u", "")


@pytest.mark.parametrize(("function", "size"), [("sha256", 32), ("sha512", 64), ("md5", 16)])
def test_a_hash_is_kept_even_if_the_export_names_no_algorithm(function: str, size: int) -> None:
    for algorithm in (f"rabbit_password_hashing_{function}", None):
        user, reason = import_user(password_hash=text(size), hashing_algorithm=algorithm)
        assert (user["password_hash"].split("$")[1], "password" in user, reason) == (f"rabbitmq-{function}", False, "")


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"password_hash": ""}, "no password"),
        ({"password_hash": "sécret!"}, "not base64"),
        ({"password_hash": text(20)}, "length"),
        ({"password_hash": text(32), "hashing_algorithm": "rabbit_password_hashing_sha512"}, "length"),
        ({"password_hash": text(32), "hashing_algorithm": "bcrypt"}, "bcrypt"),
    ],
)
def test_user_with_an_unusable_password_hash_is_imported_without_it_and_reported(
    fields: dict[str, str], cause: str
) -> None:
    user, reason = import_user(**fields)
    assert "password_hash" not in user
    assert cause in reason
    assert "set-password" in reason


def test_imported_certificate_user_is_mapped_to_its_x509_subject_unless_its_username_is_taken() -> None:
    names = ("CN=shop,O=Acme", "CN=shop/O=Acme")
    permissions = [{"user": each, "configure": "", "write": ".*", "read": ""} for each in names]
    export = {"users": [{"name": each, "password_hash": ""} for each in names], "permissions": permissions}
    wanted, reasons = imported(export)
    [(name, user)] = wanted.users.items()
    assert (name, user["identities"], user["permissions"]["write"]) == ("CN=shop_O=Acme", {"x509": [names[0]]}, ".*")
    assert "is already taken" in reasons[f"user {names[1]}"]
    assert [*imported(export, replace(EMPTY, users=wanted.users))[0].users] == [name]
    assert imported(export, replace(EMPTY, users={name: {"roles": []}}))[0].users == {}
