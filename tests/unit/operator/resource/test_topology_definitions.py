"""The CRDs of SyblineQueue and SyblineUser agree with the operator, the broker and the manual."""

import re

from sybline.queue_options import Duration, Limit, Number, OneOf
from sybline.state_machine.permissions.actions import ENTITY_ACTIONS, NAMED_ACTIONS
from sybline.util.durations import parse_duration_ms
from sybline_operator.resource.topology import QUEUE_KIND, QUEUE_OPTIONS, USER_KIND
from sybline_operator.topology.resources import Reason
from sybline_operator.topology.users import ACTIONS
from tests.support.operator_specs import SCHEMAS
from tests.support.repository import ROOT

QUEUE, USER = (SCHEMAS[kind]["properties"]["spec"]["properties"] for kind in (QUEUE_KIND, USER_KIND))


def test_queue_crd_has_every_broker_queue_option_with_the_same_range() -> None:
    options = QUEUE_OPTIONS
    assert set(QUEUE) >= set(options)
    assert set(QUEUE["deadLetterQueue"]["properties"]) == {k for k, v in options.items() if v.applies_to_dead_letters}
    for name, option in options.items():
        schema = QUEUE[name]
        if isinstance(option, Duration):
            for text in ("0", "30s", "1h30m", "500ms", "7d", "30", "1.5s", "1w", "s", ""):
                assert bool(re.search(schema["pattern"], text)) == (parse_duration_ms(text) is not None), text
        elif isinstance(option, Number):
            assert (schema["minimum"], schema.get("maximum", option.maximum)) == (option.minimum, option.maximum)
        elif isinstance(option, OneOf):
            assert set(map(option.normalize, schema["enum"])) == set(map(option.normalize, option.choices))
        assert not isinstance(option, Limit) or option.setting_name in schema["description"]


def test_user_crd_fields_cover_every_resource_scoped_permission_action() -> None:
    assert set(USER) >= set(ACTIONS)
    assert sorted(action for actions in ACTIONS.values() for action in actions) == sorted(
        (*ENTITY_ACTIONS, *NAMED_ACTIONS)
    )


def test_every_topology_condition_reason_is_documented() -> None:
    page = (ROOT / "docs/reference/operator.md").read_text(encoding="utf-8")
    assert [reason for reason in Reason if f"`{reason}`" not in page] == []
