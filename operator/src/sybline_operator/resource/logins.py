"""The parts of the spec for logins without a password, and the broker settings that follow from them. Pure."""

from collections.abc import Iterator
from typing import Annotated, Final, Literal
from urllib.parse import quote

from sybline_operator.resource.part import Name, ObjectName, SchemaModel, SecretKeyRef
from sybline_operator.resource.schema import Schema, field
from sybline_operator.resource.sessions import CaRef, SecretValue

LOGIN_VOLUME: Final = "login"
LOGIN_DIRECTORY: Final = f"/etc/sybline/{LOGIN_VOLUME}"
ClaimText = Annotated[str, Schema(max_length=512, pattern="^[!-~]+$")]
ListedText = Annotated[str, Schema(max_length=512, pattern="^[^, ]+$")]


class JwksRef(SecretKeyRef):
    """A reference to a JSON Web Key Set (JWKS) in a Secret."""

    key: ObjectName = field("Key of the key set in the Secret.", "jwks.json")


class ClientSecretRef(SecretKeyRef):
    """A reference to the secret of an OAuth client."""

    key: ObjectName = field("Key of the client secret in the Secret.", "client-secret")


class GroupRole(SchemaModel):
    """Maps an OIDC group claim value to a broker role."""

    group: Name = field("A value of the claim that rolesClaim names.")
    role: Name = field("The role that it stands for.")
    vhost: Name = field("Virtual host of the role. Defaults to the default one.", "")

    @property
    def text(self) -> str:
        """Format this mapping for the setting `oidc.roles`."""
        return f"{quote(self.group)}={quote(self.role)}" + (f"@{quote(self.vhost)}" if self.vhost else "")


class Oidc(SchemaModel):
    """An OpenID Connect provider."""

    issuer: ClaimText = field("URL of the provider, exactly as in the claim iss.")
    audience: ClaimText = field("Value that the claim aud must contain.")
    extra_audiences: list[ListedText] = field("Further values that count like audience.", [], max_items=64)
    audience_claim: ClaimText = field("Claim that must contain an audience. Defaults to aud.", "")
    subject_claims: list[ListedText] = field(
        "Claims that identify a client; the first that a token has counts. Defaults to sub and client_id.",
        [],
        max_items=8,
    )
    jwks_url: ClaimText = field("HTTPS address of the provider's public keys, in place of discovery.", "")
    jwks_secret_ref: JwksRef | None = field("Secret with the provider's public keys, in place of discovery.", None)
    ca_secret_ref: CaRef | None = field("Secret with the CAs of the provider. Defaults to those of the image.", None)
    scope_permissions: bool = field(
        "Whether scopes give permissions, which also needs scopePrefix. By default, only groups and bound users do.",
        False,
        stored_default=None,
    )
    scope_prefix: ClaimText = field("Prefix of the scopes, such as the audience and a dot, or none.", "")
    scopes_claim: ClaimText = field("A claim with further scopes, besides scope.", "")
    username_claim: ClaimText = field("Claim that names a client in listings. Defaults to sub.", "")
    roles_claim: ClaimText = field("Claim with the groups. Defaults to groups.", "")
    roles: list[GroupRole] = field("The roles that groups stand for.", [], max_items=100)

    @property
    def trusts_scopes(self) -> bool:
        """The field alone is no consent, because the CRD of 0.11.0 stored `true` wherever it was omitted."""
        return self.scope_permissions and bool(self.scope_prefix)

    @property
    def scope_warning(self) -> str:
        """Return what to do if the fields for scopes are set only in part, or ""."""
        if self.trusts_scopes or not (self.scope_permissions or self.scope_prefix or self.scopes_claim):
            return ""
        return "to trust them, set spec.oidc.scopePermissions and scopePrefix; otherwise remove the fields for scopes"


class ServiceAccounts(SchemaModel):
    """Logins with the tokens of ServiceAccounts."""

    enabled: bool = field("Lets the pods of a SyblineUser's serviceAccountName log in with a projected token.", False)
    audience: ClaimText = field(
        "Audience of the projected tokens. Clusters with the same one accept the same tokens.", "sybline"
    )
    outlive_token: bool = field(
        "Keeps an AMQP connection open after its token has expired, for clients that cannot renew it.", False
    )


class ConsoleOidc(SchemaModel):
    """The console's OIDC client settings."""

    client_id: ClaimText = field("Client ID. Register the console's URL, with a trailing slash, as its redirect URI.")
    client_secret_ref: ClientSecretRef | None = field("Secret with the client secret. A public client has none.", None)
    scopes: list[ClaimText] = field("Scopes to request besides openid.", [], max_items=64)
    token: Literal["Access", "ID"] = field("Which token the console logs in with.", "Access")
    issuer: ClaimText = field("URL of the provider, as in its discovery document. Defaults to spec.oidc.issuer.", "")
    parameters: dict[str, Annotated[str, Schema(max_length=512)]] = field(
        "Further parameters of the authorization request, such as audience.", {}, max_properties=16
    )
    proxy_url: str = field(
        "HTTP proxy through which the console reaches the provider, such as http://proxy:3128.",
        "",
        pattern="^http://[!-~]+$",
        max_length=512,
    )


def oidc_secret_values(oidc: Oidc | None) -> Iterator[SecretValue]:
    """Yield the Secret values that members mount for OIDC."""
    if oidc is not None and (keys := oidc.jwks_secret_ref) is not None:
        yield SecretValue("spec.oidc.jwksSecretRef", keys.name, keys.key, "jwks_file")
    if oidc is not None and (ca := oidc.ca_secret_ref) is not None:
        yield SecretValue("spec.oidc.caSecretRef", ca.name, ca.key, "ca_file", is_pem=True)


def login_settings(oidc: Oidc | None, accounts: ServiceAccounts) -> dict[str, str]:
    """Return the broker's OIDC and ServiceAccount login settings, keyed by "section.key"."""
    settings = {f"oidc.{value.setting}": f"{LOGIN_DIRECTORY}/{value.file}" for value in oidc_secret_values(oidc)}
    if oidc is not None:
        texts = dict(oidc) | {
            "roles": ",".join(each.text for each in oidc.roles),
            "extra_audiences": ",".join(oidc.extra_audiences),
            "subject_claims": ",".join(oidc.subject_claims),
            "scope_permissions": str(oidc.trusts_scopes).lower(),  # The default of 0.11.0's members is true.
        }
        if not oidc.trusts_scopes:  # A member would not start with them.
            texts |= {"scope_prefix": "", "scopes_claim": ""}
        settings |= {f"oidc.{key}": text for key, text in texts.items() if isinstance(text, str) and text}
    if accounts.enabled:
        settings["service_accounts.audience"] = accounts.audience
        settings["service_accounts.outlive_token"] = str(accounts.outlive_token).lower()
        settings["service_accounts.directory"] = LOGIN_DIRECTORY
    return settings
