"""The YAML reader, and the choice between the two formats."""

import json
import traceback

import pytest

from sybline.documents.document import DocumentError
from sybline.documents.yaml_reader import Unquoted, read_json_or_yaml, read_yaml

BOMB = "a0: &a0 [x, x]\n" + "".join(f"a{n}: &a{n} [*a{n - 1}, *a{n - 1}]\n" for n in range(1, 40))


@pytest.mark.parametrize("text", ["no", "on", "060", "12:30", "2024-13-01", ".nan", "1e3", "0x10", "="])
def test_scalar_keeps_its_source_text(text: str) -> None:
    value = read_yaml(f"{text}:\n- {text}\n- '{text}'\n- !!str {text}".encode()).value
    assert value == {text: [text] * 3}
    assert [type(each) for each in value[text]] == [Unquoted, str, str]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("# nothing\n", None),
        ("\ufeff---\r\na: ~\r\nnull: 'null'\r\n---\r\n", {"a": None, "null": "null"}),
        ('a: "\\U0001F525\\u2028"', {"a": "🔥\u2028"}),
        ("---\n# nothing\n---\na:\tb\u00a0c # d:\u00a0e", {"a": "b\u00a0c"}),
        ("[&a x, *a, &a y, *a]", ["x", "x", "y", "y"]),
        ("- &a {x: 1, y: 1}\n- {y: 2, <<: [*a, {x: 3}]}", [{"x": "1", "y": "1"}, {"x": "1", "y": "2"}]),
        ("'<<': {}", {"<<": {}}),
    ],
)
def test_valid_yaml_is_read(text: str, value: object) -> None:
    assert read_yaml(text.encode()).value == value


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a:\n  b: hunter2\n  'b': 2", "line 2: the key 'b' is given twice, again in line 3"),
        ("a: 1\n---\nb: hunter2", "line 3, column 1: a second document"),
        ("a: 1 # hunter2\u2028b: 2", "line 1: U+2028 is a line break in YAML 1.1 but not in 1.2"),
        (
            "a:\n\tb: hunter2",
            "line 2, column 1: not valid YAML: found character that cannot start any token; indent with",
        ),
        ("a:\n  b:\u00a0hunter2", "line 2, column 3: not valid YAML: there is a no-break space"),
        ("a:\n\u00a0\u00a0b: hunter2", "line 2, column 1: not valid YAML: there is a no-break space"),
        (
            "a: 1\nb: 'hunter2\nc: 1\n",
            "line 2, column 4: not valid YAML: found unexpected end of stream; a quote is not closed",
        ),
        ("a: hunter2: b", "line 1, column 11: not valid YAML: mapping values are not allowed"),
        ("a: *hunter2", "line 1, column 4: not valid YAML: '*' starts an alias"),
        ("a: &hunter2", "line 1, column 4: '&' starts an anchor"),
        ("a: !hunter2", "line 1, column 4: '!' starts a tag"),
        ("a: &a [*a]", "line 1, column 8: not valid YAML: '*' starts an alias"),
        ('a: "hunter2\\ud800"', "line 1, column 14: not valid YAML: found invalid Unicode character escape code"),
        ('a: "hunter2\\UFFFFFFFF"', "line 1, column 14: not valid YAML"),
        ("# äöü\n\x1b: hunter2", "line 2: not valid YAML: control characters are not allowed"),
        ("[hunter2]: 1", "line 1, column 1: a key must be a string"),
        ("<<: hunter2", "line 1, column 1: the value of '<<' must be a mapping"),
        ("a:\n\ufeffb: hunter2", "line 2: there is a byte order mark"),
        ("[" * 100, "line 1, column 65: nested too deeply: more than 64 levels"),
        (BOMB, "line 15, column 18: the document is too large: more than 100000 values"),
        (f"- &a {'x' * 20_000}\n" + "- *a\n" * 1000, "line 840, column 3: aliases expand to more than"),
    ],
    ids=lambda each: ascii(each[:30]),
)
def test_invalid_yaml_is_rejected_with_its_line_and_without_its_values(text: str, message: str) -> None:
    with pytest.raises(DocumentError) as caught:
        read_yaml(text.encode())
    assert str(caught.value).startswith(message)
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


def test_line_number_of_a_yaml_entry_is_found() -> None:
    document = read_yaml(b"a: &a\n  b:\n  - x\n  - y\nc: *a\ne: {<<: *a}\n")
    paths = ["a", "b"], ["a", "b", 1], ["c", "b"], ["e", "b"], ["a", "b", 1, "z"], ["d"]
    assert [document.find_line(path) for path in paths] == [2, 4, 2, 6, 4, None]


@pytest.mark.parametrize("name", ["a.json", "a.yaml", "-"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("indent", [None, 2, "\t"])
def test_json_is_read_whatever_the_file_is_called(name: str, encoding: str, newline: str, indent: object) -> None:
    value = {"größe 🔥": [{"<<": "a: #b\\/\t"}, None, "null", []]}
    text = json.dumps(value, indent=indent, ensure_ascii=False).replace("\n", newline)
    assert read_json_or_yaml(text.encode(encoding), name).value == value


def test_only_a_file_called_json_is_read_as_json() -> None:
    assert read_json_or_yaml(b'{"a": 060}', "a.yaml").value == {"a": "060"}
    with pytest.raises(DocumentError, match="not valid JSON"):
        read_json_or_yaml(b'{"a": 060}', "a.JSON")
    escaped = json.dumps("🔥").encode()
    assert read_json_or_yaml(escaped, "a.json").value == "🔥"
    with pytest.raises(DocumentError, match=r"need a file name that ends in \.json"):
        read_json_or_yaml(escaped, "-")


@pytest.mark.parametrize("name", ["a.json", "a.yaml"])
@pytest.mark.parametrize(("encoding", "line"), [("utf-16", 1), ("latin-1", 2)])
def test_another_encoding_is_named_as_the_cause(name: str, encoding: str, line: int) -> None:
    with pytest.raises(DocumentError, match=f"line {line}: not UTF-8; save it as UTF-8"):
        read_json_or_yaml('{\n"ä": 1}'.encode(encoding), name)
