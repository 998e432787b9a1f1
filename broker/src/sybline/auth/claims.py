"""Derives permissions from a verified JWT's claims: RabbitMQ-style scopes, and groups that are mapped to roles."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote

from sybline import limits
from sybline.state_machine.accounts.expressions import EVERYTHING, escape_name
from sybline.state_machine.accounts.scopes import NO_KEY, VHOST_VARIABLE, fill_in_vhost, worst_case_regexes
from sybline.state_machine.commands import Expressions, Scope
from sybline.state_machine.patterns.matcher import compile_pattern
from sybline.state_machine.vhosts.names import TOKEN_ACCOUNT_PREFIX
from sybline.util.text import quote_for_log

_SPECIAL: Final = re.compile(r"(\*+|\{[^{}*]+\})")
_SHOWN_VALUES_MAX: Final = 30
_SCOPE_CHARACTERS_MAX: Final = 2 * limits.JWT_BYTES_MAX  # Of all scopes, after their variables are replaced.


class LoginRejectedError(Exception):
    """A token or a certificate is not accepted. The text is the exact cause, for administrators only."""


class KeysUnavailableError(LoginRejectedError):
    """This member has not been able to fetch the issuer's signing keys yet. Another member may have them."""


class RoleMapping(NamedTuple):
    """Maps a value of the roles claim to a role."""

    value: str
    role: str
    vhost: str  # It is empty for the default one.


class ClaimedPermissions(NamedTuple):
    account: str
    scopes: tuple[Scope, ...]
    tags: tuple[str, ...]
    roles: tuple[RoleMapping, ...]
    used: tuple[str, ...]  # The scopes that have an effect, as the token has them.
    ignored: tuple[str, ...]  # The scopes and the values of the roles claim that have none.
    comparison: str  # What the token has and what was expected, for the log.


@dataclass(frozen=True, slots=True)
class ClaimRules:
    """The settings that map an OpenID Connect provider's claims to permissions."""

    scope_prefix: str
    scopes_claim: str
    username_claim: str
    roles_claim: str
    roles: Sequence[RoleMapping]
    uses_scopes: bool

    def read(self, claims: Mapping[str, Any], subject: str) -> ClaimedPermissions:
        """Return a token's permissions, or raise LoginRejectedError if they exceed a limit."""
        texts = (*_find_claim_strings(claims, "scope"), *_find_claim_strings(claims, self.scopes_claim))
        parsed = {each: self._parse_scope(each, claims) for text in texts for each in text.split()}
        scopes = tuple(each for each in parsed.values() if isinstance(each, Scope))
        _check_scope_limits(scopes)
        groups = dict.fromkeys(_find_claim_strings(claims, self.roles_claim))
        roles = tuple(each for each in self.roles if each.value in groups)
        mapped = {each.value for each in roles}
        return ClaimedPermissions(
            self._account_name(claims, subject),
            scopes,
            tuple(each for each in parsed.values() if isinstance(each, str)),
            roles,
            tuple(text for text, found in parsed.items() if found),
            (*(text for text, found in parsed.items() if not found), *(each for each in groups if each not in mapped)),
            self._explain_claim_mapping(claims, [*groups], [*parsed]),
        )

    def _explain_claim_mapping(self, claims: Mapping[str, Any], groups: Sequence[str], scopes: Sequence[str]) -> str:
        mapped = _format_truncated_list([*dict.fromkeys(each.value for each in self.roles)])
        wanted = (
            f"oidc.scope_prefix is {self.scope_prefix!a}" if self.uses_scopes else "oidc.scope_permissions is false"
        )
        parts = [
            f"its claim {self.roles_claim} has {_format_truncated_list(groups)}, and oidc.roles maps {mapped}",
            f"its scopes are {_format_truncated_list(scopes)}, and {wanted}",
        ]
        if not groups:
            parts.append(f"its claims are {_format_truncated_list([*claims])}")
        if self.uses_scopes and "scp" in claims and not self.scopes_claim:
            parts.append("to read the scopes in scp, set oidc.scopes_claim")
        if not groups and ("_claim_names" in claims or "hasgroups" in claims):
            parts.append("the provider has left out the groups, because there are too many (group overage)")
        return "; ".join(parts)

    def _account_name(self, claims: Mapping[str, Any], subject: str) -> str:
        name = subject if self.username_claim == "sub" else next(_find_claim_strings(claims, self.username_claim), None)
        if name is None:  # Another token may have this subject as its name. In a name, "!" is percent-encoded.
            return token_account_name(subject) + "!sub"
        check_identity_name(name, self.username_claim)
        return token_account_name(name)

    def _parse_scope(self, text: str, claims: Mapping[str, Any]) -> Scope | str | None:
        """Parse an OAuth scope into a permission (`Scope`) or a user tag (str).

        Return None if the scope is malformed or meant for another service.
        """
        kind, _, rest = text.removeprefix(self.scope_prefix).partition(":")
        if not (self.uses_scopes and text.startswith(self.scope_prefix) and rest):
            return None
        if kind == "tag":
            return rest
        if kind not in Expressions.__struct_fields__ or len(parts := rest.split("/")) not in (2, 3) or not parts[0]:
            return None
        vhost, name, *key = (_scope_pattern_to_regex(each, claims) for each in parts)
        return Scope(kind, vhost, name, key[0] if key else NO_KEY)


def _format_truncated_list(values: Sequence[str]) -> str:
    rest = len(values) - _SHOWN_VALUES_MAX
    return f"[{', '.join(map(quote_for_log, values[:_SHOWN_VALUES_MAX]))}{f' and {rest} more' if rest > 0 else ''}]"


def token_account_name(name: str) -> str:
    """Return the account name for a token. It contains a colon, so it cannot collide with a stored user."""
    return TOKEN_ACCOUNT_PREFIX + quote(name, safe="@+|=")


def check_identity_name(name: str, claim: str) -> None:
    """Raise LoginRejectedError unless `name` is printable, not empty and within the size limit."""
    if not name.isprintable() or not 0 < len(name.encode()) <= limits.SUBJECT_BYTES_MAX:
        raise LoginRejectedError(f"{claim} must have 1 to {limits.SUBJECT_BYTES_MAX} bytes of printable text")


def _find_claim_strings(claims: Mapping[str, Any], path: str) -> Iterator[str]:
    """Yield a claim's string values.

    `path` is a top-level claim name if one matches, otherwise a dotted path through objects and lists.
    """
    found: list[Any] = [claims]
    for key in [path] if path in claims else path.split("."):
        values = [each.get(key) for each in found if isinstance(each, Mapping)]
        found = [each for value in values for each in (value if isinstance(value, list) else [value])]
    return (each for each in found if isinstance(each, str) and each)


def _scope_pattern_to_regex(pattern: str, claims: Mapping[str, Any]) -> str:
    """Convert one pattern of a scope to a regular expression.

    Claim values substituted for variables match literally.
    """
    parts = []
    for number, part in enumerate(_SPECIAL.split(pattern)):
        if part.startswith("*"):
            parts.append(EVERYTHING)
        elif part == VHOST_VARIABLE:
            parts.append(part)
        elif number % 2 and isinstance(value := claims.get(part[1:-1]), str):
            parts.append(escape_name(value[: limits.QUEUE_NAME_BYTES_MAX + 1]))  # A longer one matches no name.
        else:
            parts.append(escape_name(unquote(part)))
    return "".join(parts)


def _check_scope_limits(scopes: Sequence[Scope]) -> None:
    """Raise LoginRejectedError if the scopes' combined regular expressions could exceed a limit in any virtual host."""
    longest = fill_in_vhost(scopes, vhost := "v" * limits.VHOST_NAME_BYTES_MAX)
    if sum(len(each.vhost + each.name + each.key) for each in longest) > _SCOPE_CHARACTERS_MAX:
        raise LoginRejectedError(
            f"the token's scopes exceed {_SCOPE_CHARACTERS_MAX} characters after variable substitution"
        )
    try:
        names, keys = worst_case_regexes(scopes, vhost)
        for each in names:
            compile_pattern(each)
        for each in keys:
            compile_pattern(each, limits.TOPIC_EXPRESSION_WEIGHT_MAX)
    except ValueError as error:
        raise LoginRejectedError(f"the token's scopes cannot be joined into one regular expression: {error}") from error
