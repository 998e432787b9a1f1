"""The processes of a RabbitMQ cluster on loopback, with ports and data of their own."""

from pathlib import Path

from sybline.tls.files import TlsFiles
from tests.support.ports import free_port
from tests.support.processes import Processes, listens

CONFIGURATION = """
listeners.tcp.1 = 127.0.0.1:{port}
log.file = false
log.console = true
log.console.level = warning
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.target_cluster_size_hint = {size}
"""
TLS = """
listeners.ssl.1 = 127.0.0.1:{port}
ssl_options.certfile = {files.certificate}
ssl_options.keyfile = {files.key}
ssl_options.verify = verify_none
ssl_options.fail_if_no_peer_cert = false
"""
PEER_TLS = (
    '[{{cacertfile, "{0.ca}"}}, {{certfile, "{0.certificate}"}}, {{keyfile, "{0.key}"}}, {{verify, verify_peer}}]'
)
MANAGEMENT = """
management.tcp.ip = 127.0.0.1
management.tcp.port = {port}
collect_statistics_interval = 1000
"""


class RabbitMQNodes(Processes):
    """Erlang's name server, which is the first process, and the nodes."""

    def __init__(self, installed: Path, size: int, erlang_flags: str = "", *, management: bool = False) -> None:
        super().__init__()
        self._flags = f"-kernel inet_dist_use_interface {{127,0,0,1}} -start_epmd false {erlang_flags}"
        self._bin = installed / "bin"
        self._names = [f"m{number}" for number in range(1, size + 1)]
        self.more_configuration = ""
        self.plugins = ["rabbitmq_management", "rabbitmq_consistent_hash_exchange"]  # Only with `management`.
        self.ports: list[int] = []
        self.tls_ports: list[int] = []
        self.management_ports = {name: free_port() for name in self._names if management}

    def start_all(self, directory: Path, tls: TlsFiles | None = None) -> None:
        """Start the processes with their data in `directory`; nothing is waited for."""
        cookie = directory / ".erlang.cookie"
        cookie.write_text("bench")
        cookie.chmod(0o400)
        names_port = free_port()  # of epmd, which tells the nodes each other's ports
        environment = {
            "PATH": f"{self._bin}:/usr/bin:/bin",
            "HOME": str(directory),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(names_port),
        }
        if tls is not None and len(self._names) > 1:
            options, path = PEER_TLS.format(tls), directory / "peer_tls.config"
            path.write_text(f"[{{server, {options}}}, {{client, {options}}}].\n")
            self._flags += f" -proto_dist inet_tls -ssl_dist_optfile {path}"
        self.start([self._bin / "epmd"], directory / "epmd.log", environment)
        for name in self._names:
            self._start_node(name, directory, environment, tls)

    def all_listen(self) -> bool:
        """Return whether all nodes accept connections.

        Raises:
            RuntimeError: a process has ended.
        """
        self.check()
        return all(map(listens, (*self.ports, *self.tls_ports, *self.management_ports.values())))

    def _start_node(self, name: str, directory: Path, environment: dict[str, str], tls: TlsFiles | None) -> None:
        port = free_port()
        self.ports.append(port)
        nodes = "".join(
            f"cluster_formation.classic_config.nodes.{number} = {each}@localhost\n"
            for number, each in enumerate(self._names, 1)
        )
        configuration = CONFIGURATION.format(port=port, size=len(self._names)) + nodes + self.more_configuration
        if tls is not None:
            self.tls_ports.append(free_port())
            configuration += TLS.format(port=self.tls_ports[-1], files=tls)
        if name in self.management_ports:
            configuration += MANAGEMENT.format(port=self.management_ports[name])
            (directory / "plugins").write_text(f"[{','.join(self.plugins)}].\n")
        (directory / f"{name}.conf").write_text(configuration)
        settings = {
            "RABBITMQ_NODENAME": f"{name}@localhost",
            "RABBITMQ_CONFIG_FILE": str(directory / f"{name}.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
            "RABBITMQ_MNESIA_BASE": str(directory / "data"),
            "RABBITMQ_LOG_BASE": str(directory / "logs"),
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": self._flags,
            "RUNNING_UNDER_SYSTEMD": "true",  # no shell stays between this process and the node
        }
        self.start([self._bin / "rabbitmq-server"], directory / f"{name}.log", {**environment, **settings})
