"""The commands of the replicated log, as plain data.

The API builds a command: it validates the request, hashes passwords and generates random values. The log stores the
command as msgpack. Tag numbers are part of that format and are never reused. Each command declares its first state
version in `since`, and that of each field with a default in `fields_since` (`versions.py`).
"""

# ruff: noqa: F403, F405 - the modules are parts of one namespace

from typing import TypeAlias, get_args

from sybline.state_machine.commands.accounts import *
from sybline.state_machine.commands.base import *
from sybline.state_machine.commands.batches import *
from sybline.state_machine.commands.cancelling import *
from sybline.state_machine.commands.cluster import *
from sybline.state_machine.commands.exchanges import *
from sybline.state_machine.commands.job_history import *
from sybline.state_machine.commands.messages import *
from sybline.state_machine.commands.queues import *
from sybline.state_machine.commands.results import *
from sybline.state_machine.commands.sessions import *
from sybline.state_machine.commands.streams import *
from sybline.state_machine.commands.version_check import check_declared_versions
from sybline.state_machine.commands.vhosts import *

AnyCommand: TypeAlias = (
    MessageCommand
    | QueueCommand
    | CancelCommand
    | ExchangeCommand
    | AccountCommand
    | SessionCommand
    | BatchCommand
    | ClusterCommand
    | VhostCommand
    | StreamCommand
    | RecordJobRuns
    | MergeJobRuns
    | StoreResults
    | ForgetResults
)

for _command in get_args(AnyCommand):
    check_declared_versions(_command)
