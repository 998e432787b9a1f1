"""The CRDs of SyblineQueue and SyblineUser agree with the operator, the broker and the manual."""

from pathlib import Path

import pytest
import yaml
from pydantic.alias_generators import to_camel

from sybline.queue_options import LIMITS
from sybline.state_machine.actions import ENTITY_ACTIONS
from sybline_operator.json_object import Json
from sybline_operator.resource.definitions import read_crds
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, QueueSpec, UserSpec
from sybline_operator.topology.resources import Reason
from sybline_operator.topology.users import ACTIONS
from tests.operator.resource.test_definition import fields

SCHEMAS: dict[str, Json] = {
    crd["spec"]["names"]["kind"]: crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    for crd in (yaml.load(text, yaml.CSafeLoader) for text in read_crds())
}
QUEUE, USER = (SCHEMAS[kind]["properties"]["spec"]["properties"] for kind in (QUEUE_KIND, USER_KIND))


def test_a_queue_has_every_option_of_the_broker_with_its_range() -> None:
    options = {to_camel(each.name): each for each in LIMITS}
    assert set(QUEUE) == {"cluster", "name", *options, *(field.alias for field in QueueSpec.model_fields.values())}
    assert set(QUEUE["deadLetterQueue"]["properties"]) == {k for k, v in options.items() if v.applies_to_dead_letters}
    for name, option in options.items():
        assert (QUEUE[name]["minimum"], QUEUE[name].get("maximum", option.maximum)) == (option.minimum, option.maximum)
        assert option.setting in QUEUE[name]["description"]


def test_a_user_has_the_fields_of_its_spec_and_they_cover_every_action_on_a_name() -> None:
    assert set(USER) == {"cluster", "username", *(field.alias for field in UserSpec.model_fields.values())}
    assert sorted(action for actions in ACTIONS.values() for action in actions) == sorted(ENTITY_ACTIONS)


@pytest.mark.parametrize("kind", [QUEUE_KIND, USER_KIND])
def test_every_field_has_a_whole_description(kind: str) -> None:
    assert [path for path, part in fields(SCHEMAS[kind]) if not part.get("description") or None in part.values()] == []


def test_the_manual_explains_every_reason() -> None:
    page = (Path(__file__).parents[3] / "docs/kubernetes-resources.md").read_text(encoding="utf-8")
    assert [reason for reason in Reason if f"`{reason}`" not in page] == []
