"""What `sybline dev` prepares before it starts a process."""

import json
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from sybline.cli.dev.cluster import DevError, DevOptions, busy_port_warnings, ignored_login_warnings, plan_cluster
from sybline.cli.dev.processes import MemberPlan
from sybline.cli.main import main
from sybline.config import load_settings
from tests.support.ports import free_port


@pytest.fixture
def options(tmp_path: Path) -> DevOptions:
    return build_options(tmp_path)


def build_options(tmp_path: Path, *, members: int = 3) -> DevOptions:
    first = free_port(block=30)
    return DevOptions(
        members=members,
        directory=tmp_path / "dev",
        grpc_port=first,
        http_port=first + 10,
        peer_port=first + 20,
        password_file=tmp_path / "dev" / "admin-password",
    )


def plan(options: DevOptions, environment: dict[str, str] | None = None) -> list[MemberPlan]:
    return plan_cluster(options, environment or {})


def test_members_get_valid_and_consistent_settings(options: DevOptions) -> None:
    every = [load_settings(None, member.environment).settings for member in plan(options)]
    assert [settings.member.id for settings in every] == [1, 2, 3]
    assert [settings.listen.grpc_port - options.grpc_port for settings in every] == [0, 1, 2]
    own = {s.member.id: f"127.0.0.1:{s.listen.peer_port}" for s in every}
    for settings in every:
        assert settings.member.peers == {
            member: address for member, address in own.items() if member != settings.member.id
        }
        assert settings.member.data_dir == options.directory / f"member-{settings.member.id}"
        assert settings.listen.host == "127.0.0.1"
    assert len({settings.peer.secret.get_secret_value() for settings in every}) == 1
    assert len({settings.admin.password.get_secret_value() for settings in every}) == 1


def test_guest_flag_conflicts_with_the_all_interfaces_flag(options: DevOptions) -> None:
    with pytest.raises(DevError, match="--guest and --all-interfaces are mutually exclusive"):
        plan(replace(options, with_guest=True, on_all_interfaces=True))
    plan(replace(options, with_guest=True))
    (options.directory / "has-guest").touch()
    with pytest.raises(DevError, match="start once without --all-interfaces"):
        plan(replace(options, on_all_interfaces=True))


def test_rest_ports_are_opt_in_and_distinct(options: DevOptions) -> None:
    def rest_ports(asked: DevOptions) -> list[int | None]:
        members = plan(asked, {"SYBLINE_LISTEN__REST_PORT": "7979"})
        return [load_settings(None, member.environment).settings.listen.rest_port for member in members]

    first = options.http_port + 5
    assert rest_ports(options) == [None] * 3
    assert rest_ports(replace(options, rest_port=first)) == [first, first + 1, first + 2]


@pytest.fixture
def standard(options: DevOptions, monkeypatch: pytest.MonkeyPatch) -> int:
    """Make the ports of this test the default ones, and return the one that stands for 5672."""
    monkeypatch.setattr("sybline.cli.dev.cluster.CLIENT_PORT", options.grpc_port)
    monkeypatch.setattr("sybline.limits.AMQP_PORT_DEFAULT", options.grpc_port + 5)
    monkeypatch.setattr("sybline.limits.AMQPS_PORT_DEFAULT", options.grpc_port + 4)
    monkeypatch.setattr("sybline.limits.MANAGEMENT_PORT_DEFAULT", options.grpc_port + 25)
    monkeypatch.setattr("sybline.limits.MANAGEMENT_TLS_PORT_DEFAULT", options.grpc_port + 24)
    return options.grpc_port + 5


def amqp_ports(options: DevOptions) -> tuple[list[int | None], list[str]]:
    """Return the ports on which the members serve AMQP, and the warnings."""
    members = plan(options, {"SYBLINE_LISTEN__AMQP_PORT": "7979"})
    ports = [load_settings(None, member.environment).settings.amqp_port for member in members]
    assert [member.amqp_address for member in members] == [f"127.0.0.1:{port}" for port in ports]
    return ports, list(busy_port_warnings(options, members))


def test_amqp_ports_count_up_from_the_standard_or_given_port(options: DevOptions, standard: int) -> None:
    assert amqp_ports(options) == ([standard, standard + 1, standard + 2], [])
    assert amqp_ports(replace(options, with_tls=True)) == ([standard - 1, standard, standard + 1], [])
    assert amqp_ports(replace(options, amqp_port=standard + 2)) == ([standard + 2, standard + 3, standard + 4], [])


def test_a_standard_amqp_port_in_use_is_replaced_with_a_warning(options: DevOptions, standard: int) -> None:
    with socket.create_server(("127.0.0.1", standard)):
        (first, *others), warnings = amqp_ports(options)
    assert (first != standard, others) == (True, [standard + 1, standard + 2])
    assert warnings == [f"port {standard} is in use: member 1 serves AMQP at 127.0.0.1:{first}; see --amqp-port"]


def test_a_standard_management_port_in_use_is_replaced_with_a_warning(options: DevOptions, standard: int) -> None:
    wanted = standard + 20
    with socket.create_server(("127.0.0.1", wanted)):
        members = plan(options)
    first, *others = (load_settings(None, member.environment).settings.management_port for member in members)
    assert others == [wanted + 1, wanted + 2]
    assert list(busy_port_warnings(options, members)) == [
        f"port {wanted} is in use: member 1 serves management at 127.0.0.1:{first}; see --management-port"
    ]


def test_default_amqp_ports_are_replaced_if_they_collide_with_the_http_or_console_ports(
    options: DevOptions, standard: int
) -> None:
    ports, warnings = amqp_ports(replace(options, http_port=standard - 1, console_port=standard + 2))
    assert (len({*ports, *range(standard - 1, standard + 3)}), len(warnings)) == (7, 3)


def test_dev_cluster_with_a_custom_grpc_port_does_not_use_the_standard_amqp_ports(
    options: DevOptions, standard: int
) -> None:
    ports, warnings = amqp_ports(replace(options, grpc_port=options.grpc_port + 1))
    assert (len({*ports, *range(standard, standard + 3)}), warnings) == (6, [])


def test_secrets_are_created_once_with_owner_only_permissions(options: DevOptions) -> None:
    plan(options)
    paths = [options.directory / "cluster-secret", options.password_file]
    contents = [path.read_bytes() for path in paths]
    assert [path.stat().st_mode & 0o777 for path in paths] == [0o600, 0o600]
    plan(options)
    assert [path.read_bytes() for path in paths] == contents
    assert contents[0] != contents[1]


def test_admin_password_variable_applies_to_a_new_cluster_and_only_warns_for_an_existing_one(
    options: DevOptions,
) -> None:
    chosen = {"SYBLINE_ADMIN_PASSWORD": "sybline\n"}
    plan_cluster(options, chosen)
    assert options.password_file.read_text() == "sybline\n"
    assert not [*ignored_login_warnings(options, chosen), *ignored_login_warnings(options, {})]
    later = {"SYBLINE_ADMIN__PASSWORD": "other"}
    plan_cluster(options, later)
    [warning] = ignored_login_warnings(options, later)
    assert warning.startswith("SYBLINE_ADMIN_PASSWORD has no effect")


def test_admin_user_and_password_file_variables_are_ignored_with_a_warning(options: DevOptions) -> None:
    plan_cluster(options, {})
    environment = {"SYBLINE_ADMIN_USER": "root", "SYBLINE_ADMIN__PASSWORD_FILE": "/file"}
    assert [*ignored_login_warnings(options, environment)] == [
        "SYBLINE_ADMIN_USER has no effect: the administrator is sybline",
        "SYBLINE_ADMIN__PASSWORD_FILE has no effect: use --password-file",
    ]
    assert not [*ignored_login_warnings(options, {"SYBLINE_ADMIN_USER": "sybline\n"})]


@pytest.mark.parametrize("password", ["p\udcfc", "p" * 1025], ids=["not UTF-8", "too long"])
def test_invalid_password_is_reported_before_any_data_is_created(options: DevOptions, password: str) -> None:
    with pytest.raises(DevError, match=r"SYBLINE_ADMIN_PASSWORD: .* allowed: 1 to 1024 bytes of UTF-8"):
        plan_cluster(options, {"SYBLINE_ADMIN_PASSWORD": password})
    plan_cluster(options, {"SYBLINE_ADMIN_PASSWORD": "mended"})
    assert options.password_file.read_text() == "mended\n"


def test_password_file_option_must_match_the_password_kept_in_the_data_directory(options: DevOptions) -> None:
    (options.directory.parent / "given").write_text("chosen\n")
    plan(replace(options, password_file=options.directory.parent / "given"))
    assert options.password_file.read_text() == "chosen\n"
    plan(replace(options, password_file=options.directory.parent / "later"))
    assert (options.directory.parent / "later").read_text() == "chosen\n"
    (options.directory.parent / "later").write_text("another\n")
    with pytest.raises(DevError, match="later does not match the password of the cluster in"):
        plan(replace(options, password_file=options.directory.parent / "later"))
    options.password_file.unlink()
    with pytest.raises(DevError, match="admin-password is missing"):
        plan(options)


def test_members_inherit_environment_settings_unless_dev_overrides_them(options: DevOptions) -> None:
    shell = {
        "PATH": "/bin",
        "SYBLINE_LOG__LEVEL": "debug",
        "NODE_TTL": "60",
        "SERVER_PORT": "1",
        "SYBLINE_LISTEN__GRPC_PORT": "2",
        "NODES": "4",
        "K8S_AUTO": "true",
        "CLUSTER_SECRET": "x",
        "SYBLINE_ADMIN__PASSWORD": "x",
        "SYBLINE_ADMIN_PASSWORD": "x",
    }
    (first, *_) = plan(options, shell)
    loaded = load_settings(None, first.environment)
    assert loaded.settings.log.level == "debug"
    assert loaded.settings.queues.lease_s == 60
    assert loaded.settings.listen.grpc_port == options.grpc_port
    assert loaded.warnings == ()
    assert first.environment["PATH"] == "/bin"


@pytest.mark.parametrize("option", ["grpc", "http", "peer", "amqp", "management"])
def test_a_port_in_use_is_reported_with_its_option(options: DevOptions, option: str) -> None:
    options = replace(options, amqp_port=options.grpc_port + 5, management_port=options.grpc_port + 25)
    port = getattr(options, f"{option}_port") + 1
    with socket.create_server(("127.0.0.1", port)), pytest.raises(DevError) as error:
        plan(options)
    assert str(error.value) == f"port {port} (--{option}-port of member 2) is in use"
    assert not options.directory.exists()


def test_overlapping_or_invalid_ports_are_reported(tmp_path: Path) -> None:
    with pytest.raises(DevError) as error:
        plan(DevOptions(3, tmp_path, 15_000, 15_002, 65_535, tmp_path / "password"))
    assert str(error.value).splitlines() == [
        "port 65536 (--peer-port of member 2) does not exist",
        "port 15002 is assigned twice: --http-port of member 1, --grpc-port of member 3",
        "port 65537 (--peer-port of member 3) does not exist",
    ]


def test_data_directory_with_a_different_member_count_is_rejected(tmp_path: Path) -> None:
    plan(build_options(tmp_path, members=3))
    with pytest.raises(DevError, match=r"has the data of 3 members, not 5: use --members 3, or ano"):
        plan(build_options(tmp_path, members=5))
    plan(build_options(tmp_path, members=3))


@pytest.mark.parametrize("content", ["", "[]", "{}", "3", json.dumps({"other": 1})])
def test_corrupt_dev_json_is_rejected(tmp_path: Path, content: str) -> None:
    options = build_options(tmp_path)
    options.directory.mkdir()
    (options.directory / "dev.json").write_text(content)
    with pytest.raises(DevError, match=r"dev\.json: damaged, or not written by `sybline dev`"):
        plan(options)


def test_a_directory_that_cannot_be_created_is_reported(tmp_path: Path) -> None:
    (tmp_path / "dev").write_text("in the way")
    with pytest.raises(DevError, match="dev is not a directory"):
        plan(build_options(tmp_path))


def test_failure_exits_with_status_1_and_one_line_per_error(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    directory = f"--data-dir={tmp_path / 'dev'}"
    assert main(["dev", directory, "--grpc-port=15000", "--http-port=15000", "--peer-port=15010"]) == 1
    first, *others = capsys.readouterr().err.splitlines()
    assert first == ("sybline dev: port 15000 is assigned twice: --grpc-port of member 1, --http-port of member 1")
    assert [line.split(" is ")[0] for line in others] == ["sybline dev: port 15001", "sybline dev: port 15002"]
