"""Definitions with virtual hosts, policies, tags and routing by headers."""

from typing import Any

import pytest
import yaml

from sybline import limits
from sybline.cli.output import CommandResult, format_result
from sybline.definitions.in_process_client import InProcessClient
from sybline.definitions.model import Definitions, InvalidDefinitions
from sybline.definitions.planning import export_definitions
from sybline.v1 import exchanges_pb2, mq_pb2, queues_pb2, vhosts_pb2
from tests.support.definitions import apply, cluster, log_in, outlive

FILE = """
queues: {orders: {max_messages: no limit}}
policies:
  short: {pattern: ^orders$, definition: {max-length: 10, dead-letter-routing-key: '010', dead-letter-exchange: x}}
roles:
  reader: {GetMessages: {allow: ['*']}, expressions: {read: .*}}
users:
  ann: {password_file: secret, tags: [monitoring]}
vhosts:
  /: {description: the default}
  eu/west:
    tags: [eu]
    default_queue_type: quorum
    limits: {max_queues: 1, max_connections: 0}
    queues: {orders: {max_messages: 500, consumers: [ann]}, mail: {dead_letters: true}}
    exchanges:
      kinds:
        kind: headers
        bindings:
          - {queue: orders, arguments: {x-match: any, size: 1, code: '1', new: true, word: no}}
          - {queue: orders, arguments: {size: 1.5}}
      shards: {kind: consistent_hash, hash_header: tenant, bindings: [{queue: mail, routing_key: 3}]}
    operator_policies: {cap: {pattern: '', apply_to: queues, priority: -1, definition: {max-length: 99}}}
    users: {ann: {roles: [reader]}}
"""


async def get_queue(client: InProcessClient, name: str, vhost: str = "") -> Any:
    return (await client.call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=name), vhost=vhost)).queue


async def test_apply_creates_queues_policies_and_bindings_separately_in_each_virtual_host() -> None:
    async with cluster() as api:
        mover = log_in(api, "mover")
        await apply(mover, FILE)
        assert await apply(mover, FILE) == []
        default, west = await get_queue(mover, "orders"), await get_queue(mover, "orders", "eu/west")
        assert (default.limits.messages, default.effective_options.max_messages) == (limits.QUEUE_NUMBER_MAX, 10)
        assert (west.limits.messages, west.effective_options.max_messages, west.policy) == (500, 99, "")
        listed = await mover.call("Exchanges.ListBindings", exchanges_pb2.ListBindingsRequest(), vhost="eu/west")
        assert {each.arguments for each in listed.bindings if each.exchange == "kinds"} == {
            '{"code":"1","new":true,"size":1,"word":"no","x-match":"any"}',
            '{"size":1.5}',
        }


@pytest.mark.parametrize("output", ["yaml", "json"])
async def test_an_export_gives_another_cluster_the_same_definitions(output: str) -> None:
    async with cluster() as old, cluster() as new:
        await apply(log_in(old, "mover"), FILE)
        content, _ = await export_definitions(log_in(old, "mover").call, password_hashes=True)
        text = format_result(CommandResult(content, ""), output)
        assert await apply(log_in(old, "mover"), text, delete=True) == []
        await apply(log_in(new, "mover"), text)
        copied, _ = await export_definitions(log_in(new, "mover").call, password_hashes=False)
    given = yaml.safe_load(FILE)
    assert copied["users"]["ann"] == {"roles": [], "tags": ["monitoring"]}
    assert copied["roles"]["reader"]["expressions"] == {"configure": "", "write": "", "read": ".*"}
    assert (copied["policies"], copied["queues"]["orders"]["max_messages"]) == (given["policies"], "no limit")
    assert copied["vhosts"] == content["vhosts"]
    for key in ("tags", "default_queue_type", "limits", "operator_policies", "users"):
        assert copied["vhosts"]["eu/west"][key] == given["vhosts"]["eu/west"][key]
    assert copied["vhosts"]["eu/west"]["exchanges"]["shards"]["hash_header"] == "tenant"


async def test_deletion_affects_only_sections_present_in_the_file() -> None:
    async with cluster() as api:
        mover = log_in(api, "mover")
        await apply(mover, FILE)
        released = "queues: {orders: {messages: 4294967295}}\nusers: {ann: {}, mover: {roles: [ROOT]}}"
        assert await apply(mover, released, delete=True) == ["delete user sybline"]
        assert await apply(mover, "vhosts: {eu/west: {operator_policies: {}, users: {}}}", delete=True) == [
            "options of vhost eu/west (tags: [eu] -> none; default_queue_type: quorum -> none; "
            "max_connections: 0 -> none; max_queues: 1 -> none)",
            "vhost eu/west: delete operator policy cap",
            "vhost eu/west: take the role reader from user ann",
        ]
        await mover.call("Messages.SubmitMessage", mq_pb2.MessageInfo(routingKey="mail", data=b"x"), vhost="eu/west")
        assert await apply(mover, "vhosts: {}", delete=True) == ["delete vhost eu/west (with queues: 3; messages: 1)"]


async def test_objects_owned_by_a_controller_are_not_changed_or_deleted() -> None:
    async with cluster() as api:
        mover = log_in(api, "mover")
        await apply(mover, FILE)
        binding = 'binding/["kinds","","queue","orders",{"size":1.5}]'
        for vhost, names in (
            ("", ["vhost/eu/west", "policy/short"]),
            ("eu/west", ["exchange/shards", "operator-policy/cap", binding]),
        ):
            for name in names:
                claim = vhosts_pb2.SetClaimRequest(name=name, owner={"name": "a controller"})
                await mover.call("Vhosts.SetClaim", claim, vhost=vhost)
        assert await apply(mover, "vhosts: {}\npolicies: {}", delete=True) == []
        emptied = "vhosts: {eu/west: {operator_policies: {}, exchanges: {kinds: {kind: headers}}}}"
        [change] = await apply(mover, emptied, delete=True)
        assert change.startswith('vhost eu/west: unbind queue orders from exchange kinds with the arguments {"code"')


async def test_orphaned_dead_letter_queue_in_a_virtual_host_does_not_block_apply() -> None:
    async with cluster() as api:
        mover = log_in(api, "mover")
        await apply(mover, "vhosts: {a: {queues: {q: {dead_letters: true}}}}")
        for method, request in outlive("q"):
            await mover.call(method, request, vhost="a")
        assert await apply(mover, "queues: {new: {}}") == ["create queue new"]


async def test_applying_a_binding_without_arguments_replaces_one_with_arguments_only_on_a_headers_exchange() -> None:
    file = "queues: {{q: }}\nexchanges: {{t: {{kind: topic, bindings: [{0}]}}, h: {{kind: headers, bindings: [{0}]}}}}"
    async with cluster() as api:
        await apply(log_in(api, "mover"), file.format("{queue: q, arguments: {a: 1}}"))
        assert await apply(log_in(api, "mover"), file.format("{queue: q}")) == [
            "bind queue q to exchange h",
            'unbind queue q from exchange h with the arguments {"a":1}',
        ]


async def test_an_administrator_without_a_role_in_a_virtual_host_can_neither_export_nor_change_it() -> None:
    async with cluster() as api:
        await apply(log_in(api, "mover"), FILE)
        rights = "{CreateUser: {allow: ['*']}, ListAccounts: {allow: ['*']}, AssignRole: {allow: ['*']}}"
        await apply(log_in(api, "mover"), f"roles: {{accounts: {rights}}}")
        await api.add_user("admin", "accounts")
        admin = log_in(api, "admin")
        assert await apply(admin, "users: {new: {password_file: x}}") == ["create user new with the roles none"]
        with pytest.raises(InvalidDefinitions, match="vhost eu/west: you have no role in this virtual host"):
            await export_definitions(admin.call, password_hashes=False)
        with pytest.raises(InvalidDefinitions, match="vhost eu/west: you have no role in this virtual host"):
            await apply(admin, "vhosts: {eu/west: {}}")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("vhosts: {a: {roles: {}}}", "line 1: vhosts: a: 'roles' is unknown"),
        ("vhosts: {a: {users: {ann: {tags: [x]}}}}", "'tags' is unknown; known are roles"),
        ("vhosts: {a: {limits: {max_queues: -1}}}", "max_queues: -1 is not allowed"),
        ("vhosts: {a: {default_queue_type: stream}}", "not one of classic, quorum"),
        ("vhosts: {'': {}}", "cannot be empty"),
        ("vhosts: [{name: a}]", "is a RabbitMQ export"),
        ("vhosts: {/: {queues: {}}}", "is the default one: move its queues to the top level"),
        ("vhosts: {a: {users: {nobody: {roles: [ADMIN]}}}}", "vhost a: give user nobody the role ADMIN: .*nothing was"),
        ("policies: {p: {pattern: a}}", "definition is missing"),
        ("policies: {p: {pattern: '(', definition: {expires: 5000}}}", "file: policy p: the pattern is not a valid"),
        ("vhosts: {a: {policies: {p: {pattern: a, definition: {ttl: 1}}}}}", "file: vhost a: policy p: the key 'ttl'"),
        ("operator_policies: {p: {pattern: a, definition: {alternate-exchange: x}}}", "an operator policy supports"),
        ("settings: {queues.deliveries: 1, queues.max_attempts: 2}", "queues.deliveries is the old name"),
        ("exchanges: {e: {kind: topic, hash_header: a}}", "only a consistent_hash exchange"),
    ],
)
async def test_an_invalid_file_is_rejected_with_its_cause(text: str, error: str) -> None:
    async with cluster() as api:
        with pytest.raises(InvalidDefinitions, match=error):
            await apply(log_in(api, "mover"), text)
        assert len(api.log.machine.vhost_names()) == 1


def test_export_has_only_the_documented_names_of_limits() -> None:
    queue = {"messages": limits.QUEUE_NUMBER_MAX, "bytes": 0, "deliveries": 3}
    exported = Definitions({"q": queue}, {}, {}, {"queues.messages": "7"}).as_content()
    assert exported["queues"] == {"q": {"max_messages": "no limit", "max_attempts": 3}}
    assert exported["settings"] == {"queues.max_messages": 7}
