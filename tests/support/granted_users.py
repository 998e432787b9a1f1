"""Users of a real cluster that have only the grants of an application."""

import subprocess

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.waiting import HANG_S

PASSWORD = "the-password-of-the-application"


def run_command(cluster: Cluster, *words: str, given: str = "") -> str:
    """Run the command line as the administrator, and return its output."""
    login = {"SYBLINE_URL": f"sybline://{ADMIN}@{cluster[1].address}", "SYB_PASSWORD": ADMIN_PASSWORD}
    return subprocess.check_output([SYBLINE, *words], input=given, env=login, timeout=HANG_S, text=True)


def create_user(cluster: Cluster, name: str, *grants: str) -> None:
    run_command(cluster, "users", "create", name, *grants, "--new-password-file=/dev/stdin", given=PASSWORD)
