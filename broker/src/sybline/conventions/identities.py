"""JWT detection and login identity constants, shared by members, clients and the operator."""

import re
from typing import Final

KUBERNETES: Final = "kubernetes"  # The issuer of ServiceAccounts. A binding survives a move to another cluster.
CERTIFICATES: Final = "x509"  # The issuer of the names in client certificates.
SERVICE_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
IN_ORDER_KEY: Final = "syb-in-order"  # Metadata of Publish: the call begins with the first unconfirmed frame (T-17).
RESUMABLE_KEY: Final = "syb-resumable"  # Metadata of Consume: the client can resume its session (T-12).
RESUME_GRACE_KEY: Final = "syb-resume-grace"  # Metadata of Consume: its leases outlast a reset for a while (T-12).
CLIENT_NAME_KEY: Final = "syb-client-name"  # Metadata of a consumer: the name of its worker, percent-encoded.
CLIENT_NAME_CHARACTERS_MAX: Final = 200
# Login metadata that asks for a login by certificate. Without it, a proxy such as the console would lend its own.
CERTIFICATE_LOGIN_KEY: Final = "syb-certificate-login"
# The console sets these parameters of an authorization request itself, or relies on their defaults.
RESERVED_PARAMETERS: Final = frozenset(
    {
        "client_id",
        "code_challenge",
        "code_challenge_method",
        "redirect_uri",
        "response_mode",
        "response_type",
        "scope",
        "state",
    }
)
_JWT: Final = re.compile(r"\s*e[wy][\w-]{10,}\.[\w-]+\.[\w-]*\s*", re.ASCII)


def is_jwt(secret: str) -> bool:
    """Return whether a password or a bearer token has the form of a JWT."""
    return _JWT.fullmatch(secret) is not None


def service_account_subject(namespace: str, name: str) -> str:
    """Return the subject in the tokens of a ServiceAccount."""
    return f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"
