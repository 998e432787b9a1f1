"""A member's settings file is read by the strict readers."""

from pathlib import Path

import pytest

from sybline.config import ConfigError
from sybline.config.sources import read_yaml


def test_json_settings_file_preserves_values_verbatim() -> None:
    content = (
        b'{\n\t"development": true,\n\t"member": {\n\t\t"cluster_id": 1.10, "name": "\\ud83d\\udd25", "id": null}}'
    )
    given = read_yaml(Path("m.json"), content).given
    values = {key: each.value for key, each in given.items()}
    assert values == {"development": "true", "member.cluster_id": "1.10", "member.name": "🔥"}
    assert given["member.cluster_id"].name == "member.cluster_id (m.json line 4)"


@pytest.mark.parametrize("value", ["!hunter2", "&hunter2", "!env hunter2"])
def test_password_that_yaml_would_parse_as_a_tag_or_anchor_is_rejected(value: str) -> None:
    with pytest.raises(ConfigError, match=r"m\.yaml line 2, column 13: .* put it in quotes") as caught:
        read_yaml(Path("m.yaml"), f"admin:\n  password: {value}\n".encode())
    assert "hunter2" not in str(caught.value)
