"""Builds the members' configuration ConfigMap, peer Secret, admin Secret and bootstrap seed ConfigMap."""

from collections.abc import Mapping
from typing import Any, Final

import yaml

from sybline.config import KEYS, ConfigError, validate_settings_tree
from sybline.limits import AMQP_DRAIN_S_DEFAULT, DRAIN_S_DEFAULT
from sybline.util.text import trim
from sybline_operator.json_object import Json
from sybline_operator.manifests.certificates import TLS_DIRECTORY
from sybline_operator.manifests.common import Wanted, metadata
from sybline_operator.manifests.rest import may_serve_rest_on_metrics_port, rest_port
from sybline_operator.names import CLIENT_PORT
from sybline_operator.resource.sessions import with_session_store_settings

CONFIG_KEY: Final = "sybline.yaml"
# Members find this file by its name, beside the other one. Its unknown keys are only warnings, so it is the place for
# keys that the operator sets by itself, whichever release `spec.image` names. They never cause a restart.
OPTIONAL_CONFIG_KEY: Final = f"{CONFIG_KEY}.optional"
_OPTIONAL_KEYS: Final = (
    ("admin", "reset_file"),
    ("listen", "rest_port"),
    ("rest", "on_http_port"),
    ("member", "max_state_version"),
)
# These sections are in that file too, but they do cause a restart.
_LISTENERS: Final = ("amqp", "management")
CONFIG_DIRECTORY: Final = "/etc/sybline/config"
DATA_DIRECTORY: Final = "/data/sybline"
PEER_DIRECTORY: Final = "/etc/sybline/peer"
ADMIN_DIRECTORY: Final = "/etc/sybline/admin"
SEED_DIRECTORY: Final = "/etc/sybline/seed"
SECRET_KEY: Final = "secret"  # noqa: S105 - the name of a key
RESET_KEY: Final = "reset-admin"  # in the peer Secret, during a reset (ADR-0051)
SEED_KEY: Final = "member"
SEED_VOTERS_KEY: Final = "voters"  # members find it by this name beside the other file
RECOVERY_DIRECTORY: Final = "/etc/sybline/recovery"
ORDER_KEY: Final = "order"  # in the ConfigMap of a recovery
USERNAME: Final = "sybline"


def broker_settings(wanted: Wanted) -> dict[str, Any]:
    """Return the broker's settings: those of the user and those that the operator sets."""
    spec = wanted.spec
    chosen = _trim_values(with_session_store_settings(spec.config, spec.sessions))
    rest = {key: value for key, value in (chosen.get("rest") or {}).items() if value not in (None, "")}
    return {
        **chosen,
        **({} if may_serve_rest_on_metrics_port(spec) else {"rest": {"on_http_port": False, **rest}}),
        **({"amqp": spec.amqp.settings()} if spec.amqp.enabled else {}),
        **({"management": spec.management.model_dump()} if spec.management.enabled else {}),
        "listen": {"rest_port": rest_port(spec)},
        "member": {
            "cluster_id": wanted.names.cluster_id,
            "data_dir": DATA_DIRECTORY,
            "bootstrap_seed_file": f"{SEED_DIRECTORY}/{SEED_KEY}",
            "recovery_file": f"{RECOVERY_DIRECTORY}/{ORDER_KEY}",
            **({"max_state_version": spec.max_state_version} if spec.max_state_version else {}),
        },
        "peer": {"secret_file": f"{PEER_DIRECTORY}/{SECRET_KEY}"},
        "admin": {"password_file": f"{ADMIN_DIRECTORY}/password", "reset_file": f"{PEER_DIRECTORY}/{RESET_KEY}"},
        "tls": _tls_settings(wanted),
    }


def _trim_values(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Strip white space around the values, as members do, so that it causes no restart."""
    return {
        key: _trim_values(value) if isinstance(value, Mapping) else trim(value) if isinstance(value, str) else value
        for key, value in settings.items()
    }


def _tls_settings(wanted: Wanted) -> dict[str, Any]:
    """Return the broker's `tls` settings, which point to the files of the mounted TLS Secret."""
    if not wanted.spec.tls.enabled:
        return {"enabled": False}
    return {
        "enabled": True,
        "ca_file": f"{TLS_DIRECTORY}/ca.crt",
        "cert_file": f"{TLS_DIRECTORY}/tls.crt",
        "key_file": f"{TLS_DIRECTORY}/tls.key",
        "client_auth": wanted.spec.tls.client_auth.lower(),
    }


def drain_s(wanted: Wanted) -> float:
    """Return the graceful shutdown time in seconds.

    This is `grpc.drain_s`, extended by the amount by which the AMQP drain timeout exceeds its default.
    """
    chosen = wanted.spec.config.get("grpc", {}).get("drain_s")
    amqp_s = (wanted.spec.amqp.drain_seconds or 0) if wanted.spec.amqp.enabled else 0
    return (DRAIN_S_DEFAULT if chosen is None else float(chosen)) + max(0.0, amqp_s - AMQP_DRAIN_S_DEFAULT)


def settings_requiring_restart(wanted: Wanted) -> Json:
    """Return the settings that members read only at startup."""
    return _select_settings(broker_settings(wanted), live=False)


def settings_file(wanted: Wanted, *, starting_with: Json | None, present: str) -> str:
    """Render the members' configuration file.

    Settings that need a restart come from `starting_with`, the values of the current pod template (None if there is no
    template yet). This keeps a recreated pod from picking up new values before the rolling restart. Hot-reloadable
    settings come from the spec or, if that combination is invalid, from `present`, the text of the existing file.
    """
    restart = {key: value for key, value in _startup_settings(wanted, starting_with).items() if key not in _LISTENERS}
    for live in (
        _select_settings(broker_settings(wanted), live=True),
        _select_settings(_parse_settings(present), live=True),
    ):
        tree = _merge_settings(restart, live)
        if _is_valid_config(tree):
            return yaml.safe_dump(tree, sort_keys=True)
    return yaml.safe_dump(restart, sort_keys=True)


def _startup_settings(wanted: Wanted, starting_with: Json | None) -> Json:
    return settings_requiring_restart(wanted) if starting_with is None else starting_with


def _select_settings(settings: Mapping[str, Any], *, live: bool) -> Json:
    part: Json = {}
    for section, keys in settings.items():
        if not isinstance(keys, Mapping):
            if not live:
                part[section] = keys
            continue
        chosen = {
            name: value
            for name, value in keys.items()
            if _is_reloadable(section, name) == live and (section, name) not in _OPTIONAL_KEYS
        }
        if chosen:
            part[section] = chosen
    return part


def _render_optional_config(wanted: Wanted, starting_with: Json | None) -> str:
    settings = broker_settings(wanted)
    tree: Json = {key: value for key, value in _startup_settings(wanted, starting_with).items() if key in _LISTENERS}
    for section, name in _OPTIONAL_KEYS:
        if name in (settings.get(section) or {}):
            tree.setdefault(section, {})[name] = settings[section][name]
    return yaml.safe_dump(tree, sort_keys=True)


def _is_reloadable(section: str, name: str) -> bool:
    key = KEYS.get(f"{section}.{name}")
    return key is not None and key.is_live


def _merge_settings(one: Json, other: Json) -> Json:
    """Merge two settings dicts by section; `other` wins. Older operators allowed null sections in `one`."""
    return {key: {**(one.get(key) or {}), **other[key]} if key in other else one[key] for key in {**one, **other}}


def _parse_settings(text: str) -> Json:
    """Parse YAML settings, or return {} if the text is invalid, for example after a manual edit."""
    try:
        found = yaml.safe_load(text)
    except yaml.YAMLError:
        return {}
    return found if isinstance(found, dict) else {}


def _is_valid_config(tree: Json) -> bool:
    try:
        validate_settings_tree(tree, under=CONFIG_KEY)
    except ConfigError:
        return False
    return True


def config_map(wanted: Wanted, file: str, *, starting_with: Json | None = None) -> Json:
    """Return the ConfigMap with the broker's configuration files. `starting_with` is as for `settings_file`."""
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(wanted, wanted.names.config_map),
        "data": {CONFIG_KEY: file, OPTIONAL_CONFIG_KEY: _render_optional_config(wanted, starting_with)},
    }


def seed_config_map(wanted: Wanted, *, voters_awaited: int) -> Json:
    """Return the seed ConfigMap, which lets the first pod bootstrap the cluster and is deleted afterwards.

    Publishes are rejected until the cluster has `voters_awaited` voters, even from clients that bypass the Service.
    """
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(wanted, wanted.names.seed_config_map),
        "data": {SEED_KEY: wanted.names.pod(0), SEED_VOTERS_KEY: str(voters_awaited)},
    }


def peer_secret(wanted: Wanted, secret: str) -> Json:
    """Return the Secret with which members authenticate each other."""
    return _secret(wanted, wanted.names.peer_secret, {SECRET_KEY: secret})


def admin_secret(wanted: Wanted, password: str) -> Json:
    """Return the initial administrator's Secret, with the keys of the Kubernetes Service Binding specification."""
    names = wanted.names
    return _secret(
        wanted,
        names.admin_secret,
        {
            "type": "sybline",
            "host": names.client_host,
            "port": str(CLIENT_PORT),
            "username": USERNAME,
            "password": password,
        },
    )


def _secret(wanted: Wanted, name: str, values: dict[str, str]) -> Json:
    """Return a Secret with no owner reference. It must outlive the cluster resource, as retained volumes need it."""
    fields = metadata(wanted, name)
    del fields["ownerReferences"]
    return {"apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": fields, "stringData": values}
