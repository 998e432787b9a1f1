"""Validation of spec typos that the API server would detect too late or never."""

import pytest

from sybline_operator.json_object import Json
from sybline_operator.resource.parsing import SpecError, parse_spec


@pytest.mark.parametrize("memory", ["512m", "1024m", "512"])
def test_too_low_memory_limit_is_rejected(memory: str) -> None:
    few: Json = {"limits": {"memory": memory}}
    with pytest.raises(SpecError, match=r"spec\.resources\.limits\.memory: .* is too little for any program"):
        parse_spec({"resources": few})
    beside = {"name": "audit", "image": "audit:1", "resources": few}
    with pytest.raises(SpecError, match=r"containers\.audit\.resources\.limits\.memory"):
        parse_spec({"podTemplate": {"containers": [beside]}})
    for enough in ("512Mi", "107374182400m", "0", 536870912):
        parse_spec({"resources": {"limits": {"memory": enough}}})


@pytest.mark.parametrize("field", ["clients", "metrics"])
@pytest.mark.parametrize("cidr", ["10.0.0.1", "10.0.0.0/33", "10.0.0.0/255.0.0.0", "shop"])
def test_invalid_network_policy_cidr_is_rejected(field: str, cidr: str) -> None:
    with pytest.raises(SpecError, match=f"spec.networkPolicy.{field}: .* is not a range"):
        parse_spec({"networkPolicy": {field: [{"ipBlock": {"cidr": cidr}}]}})
    fine = {"cidr": "10.0.0.5/8", "except": ["10.1.0.0/16"]}
    parse_spec({"networkPolicy": {field: [{"ipBlock": fine}, {"ipBlock": {"cidr": "::/0"}}]}})


def test_invalid_image_name_is_rejected() -> None:
    with pytest.raises(SpecError, match=r"spec\.image: .* white space"):
        parse_spec({"image": "registry.example/sybline:1.2.3\n"})
