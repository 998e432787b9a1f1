"""`kubectl sybline`, for a user who has only the chart's roles.

Its report must have lines of the operator, so this module sorts after others that make a reinstalled operator act.
"""

import json
import re
import subprocess
import tarfile
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import yaml

from charts.generate import HELM_TEMPLATE
from tests.e2e.installation import OPERATOR_CHART, RELEASE
from tests.e2e.kube import COMMAND_S, Kube, run, wait_for
from tests.e2e.life import GONE_S, SETTLED_S, Life, Scenario

BODY: Final = "a-body-that-no-report-may-have"
AT_ONCE: Final = 20
MORE_BYTES_MAX: Final = 40 * 2**20  # What all of them may take in the members' containers.
# It prints the number of the relays' processes, three for each, and the anonymous memory beside the member's.
MEASURE: Final = """
grep -hs '' /proc/[0-9]*/status | awk '
  /^Name:\\t(bash|cat)$/ {count++} /^Pid:/ {pid = $2} /^RssAnon:/ && pid != 1 {sum += $2}
  END {print count + 0, sum * 1024}'
"""


def bind_role(kube: Kube, name: str) -> str:
    """Give a user one of the chart's roles, and return the flag to act as that user.

    It becomes a Role, because other runs and Helm's releases would share a ClusterRole.
    """
    rendered = run([*HELM_TEMPLATE, RELEASE, OPERATOR_CHART, "--show-only", "templates/access.yaml"])
    [role] = [each for each in yaml.safe_load_all(rendered) if each["metadata"]["name"] == name]
    kube.apply({**role, "kind": "Role"})
    binding = kube.kubectl(
        "create", "rolebinding", name, f"--role={name}", f"--user={name}", "--dry-run=client", "-ojson"
    )
    kube.apply(json.loads(binding))
    return f"--as={name}"


def use_plugin(life: Life) -> None:
    """Run commands with their input and exit status, and many at once. Read the status and a report."""
    user = bind_role(life.kube, "sybline-plugin")
    life.sybline(user, "publish", "--create", "parcels", text=f"{BODY}\n")
    command = ["kubectl", "sybline", life.name, "-n", life.kube.namespace, user]
    wrong = subprocess.run([*command, "queues", "show"], capture_output=True, timeout=COMMAND_S, check=False)
    assert wrong.returncode == 2
    status = life.sybline(user, "status")
    assert re.search(r"^parcels .* no consumer", status, re.MULTILINE), status
    assert all(name in status for name in life.pods()), status
    _check_report(life, user)
    assert life.sybline(user, "consume", "parcels", "--count=1").strip() == BODY
    _run_at_once(life, user)
    _cancel_job(life, user)
    life.sybline(user, "queues", "delete", "parcels", "--yes")


def _cancel_job(life: Life, user: str) -> None:
    life.sybline(user, "publish", "parcels", '{"actor_name": "ship", "message_id": "a1"}', "--tenant=acme")
    assert re.search(r"^parcels +1 ", summary := life.sybline(user, "jobs"), re.MULTILINE), summary
    assert "1 job cancelled" in life.sybline(user, "jobs", "cancel", "--tenant=acme", "--yes")


def _check_report(life: Life, user: str) -> None:
    def read(*flags: str) -> dict[str, str]:
        with tempfile.TemporaryDirectory() as directory:
            life.sybline(*flags, "report", f"--file={directory}/report.tgz")
            with tarfile.open(Path(directory, "report.tgz")) as archive:
                return {each.name.partition("/")[2]: archive.extractfile(each).read().decode() for each in archive}

    errors = read(user)["errors.txt"]
    assert [line.partition(":")[0] for line in errors.splitlines()] == ["logs/operator"], errors
    texts = read()
    assert "errors.txt" not in texts, texts["errors.txt"]
    assert "sybline_raft_term" in texts[f"metrics/{life.name}-0.txt"]
    assert {"events.txt", "settings.yaml", f"logs/{life.name}-0.log", "commands/top.txt"} <= texts.keys()
    assert any(name.startswith("logs/operator/") for name in texts)
    admin = life.kube.secret(f"{life.name}-admin")
    hidden = [BODY, "PRIVATE KEY", admin["password"].strip(), admin["pepper"]]
    hidden += life.kube.secret(f"{life.name}-peer").values()
    assert [(name, each) for name, text in texts.items() for each in hidden if each in text] == []


def _run_at_once(life: Life, user: str) -> None:
    """Start consumers that each wait for a message, so that all are connected at one time."""
    before = life.incarnations()

    def measure() -> tuple[int, int]:
        printed = [life.kube.kubectl("exec", pod, "-c", "broker", "--", "sh", "-c", MEASURE).split() for pod in before]
        return sum(int(each[0]) for each in printed), sum(int(each[1]) for each in printed)

    with ThreadPoolExecutor(AT_ONCE) as threads:
        # With a low priority, because the members may run on this machine too.
        plugin = ["nice", "kubectl", "sybline", life.name, "-n", life.kube.namespace, user]
        consume = [*plugin, "consume", "parcels", "--count=1", f"--timeout={SETTLED_S}"]
        commands = [threads.submit(run, consume, deadline_s=SETTLED_S) for _ in range(AT_ONCE)]
        wait_for("all commands are connected", lambda: measure()[0] >= 3 * AT_ONCE, deadline_s=SETTLED_S)
        more_bytes = measure()[1]
        life.sybline(user, "publish", "parcels", *map(str, range(AT_ONCE)))
        assert sorted(int(each.result()) for each in commands) == list(range(AT_ONCE))
    print(f"{AT_ONCE} commands took {more_bytes / 2**20:.0f} MiB in the members' containers", flush=True)
    assert more_bytes < MORE_BYTES_MAX
    wait_for("the commands have left no process", lambda: measure()[0] == 0, deadline_s=GONE_S)
    assert life.incarnations() == before, "a member was restarted"


SCENARIOS = (Scenario("kubectl sybline", use_plugin, core=True, unnoticed=True),)
