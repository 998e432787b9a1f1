"""A session for the changes that a member makes by itself, as its definitions file or a reset requests."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from sybline import limits
from sybline.auth.tokens import hash_token, new_consumer_id
from sybline.definitions.model import InvalidDefinitions
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.commands import Caller, CloseSession, OpenSession
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import SessionOpened
from sybline.state_machine.vhosts.names import DEFAULT_VHOST


def may_create_administrators(machine: StateMachine, user: str) -> bool:
    """Return whether a user with the role ROOT may set passwords and assign roles. Another role can deny that."""
    vhost = machine.vhost(DEFAULT_VHOST)
    needed = (*SET_PASSWORD_NEEDS, Action.CREATE_USER, Action.ASSIGN_ROLE)
    return all(vhost.may(user, PerformAction(each)) for each in needed)


def choose_root_user(machine: StateMachine) -> str:
    """Return a ROOT user that may unassign roles, which always exists (U-2), and if possible create administrators."""
    vhost = machine.vhost(DEFAULT_VHOST)
    roots = (user.name for user in vhost.users() if ROOT in user.roles)
    enabled = [name for name in roots if vhost.may(name, PerformAction(Action.UNASSIGN_ROLE))]
    return next((name for name in enabled if may_create_administrators(machine, name)), enabled[0])


@asynccontextmanager
async def root_session(log: ReplicatedLog, machine: StateMachine, token: str) -> AsyncIterator[Caller]:
    """Open a session with this token, as the user of `choose_root_user`.

    Raises:
        InvalidDefinitions: the session is rejected.
        SyblineError: another attempt may succeed.
    """
    user = choose_root_user(machine)
    credential = machine.credential(user)
    assert credential is not None
    command = OpenSession(user, credential.epoch, hash_token(token), new_consumer_id(), limits.TOKEN_MS_DEFAULT)
    reply = await log.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
    if not isinstance(reply, SessionOpened):
        raise InvalidDefinitions(f"no session could be opened for user {user}: {reply}")
    caller = Caller(user, reply.consumer)
    try:
        yield caller
    finally:
        await log.propose(CloseSession(caller), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
