"""A changed password file does not update its user. The leader logs that and suggests a command."""

import asyncio
from pathlib import Path

import pytest

from sybline.auth.password_hash_text import write_password_hash
from sybline.definitions import password_drift as given_passwords
from sybline.definitions.password_drift import PasswordDriftCheck
from sybline.definitions.startup import load_definitions
from sybline.state_machine.commands import SetPassword
from tests.support.api_server import serving_api
from tests.support.waiting import HANG_S, wait_for


async def test_leader_reports_users_whose_stored_password_differs_from_the_definitions_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(given_passwords, "LOOK_S", 0.01)
    definitions, password = tmp_path / "cluster.yaml", tmp_path / "shop.txt"
    password.write_text("shop\n")
    async with serving_api() as api:
        for user in ("shop", "ann", "bob"):
            await api.add_user(user)
        bob = api.log.machine.credential("bob")
        assert bob is not None
        definitions.write_text(
            "users: {shop: {password_file: shop.txt}, gone: {password_file: shop.txt}, ann: {}, "
            f"bob: {{password_hash: '{write_password_hash(bob.password)}'}}}}"
        )
        passwords = PasswordDriftCheck(
            load_definitions(definitions),
            leads=lambda: api.log.is_leader,
            machine=lambda: api.log.machine,
            hasher=api.hasher,
        )
        following = asyncio.create_task(passwords.follow())

        async def told(*words: str) -> None:
            await wait_for(
                lambda: (
                    len(passwords.differences) == len(words)
                    and all(word in text for word, text in zip(words, passwords.differences, strict=True))
                ),
                what=f"{words} are told",
            )

        password.write_text("another\n")
        await told("`sybline users set-password shop`")
        api.log.is_leader = False
        await told()
        api.log.is_leader = True
        await told("`sybline users set-password shop`")
        new = await api.hasher.hash("another", deadline_s=HANG_S)
        api.log.apply(SetPassword(api.admin, "shop", new))
        await told()
        api.log.apply(SetPassword(api.admin, "bob", new))
        await told("`sybline users set-password bob`")
        api.log.apply(SetPassword(api.admin, "bob", bob.password))
        password.write_text("")
        await told(
            "users: shop: shop.txt: the password file is empty", "users: gone: shop.txt: the password file is empty"
        )
        following.cancel()
