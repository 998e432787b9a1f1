"""The JSON reader: what it accepts, what it rejects, and what that costs."""

import json
import traceback
import tracemalloc
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline.documents.document import DEPTH_MAX, DocumentError
from sybline.documents.json_reader import check_json_limits, parse_json, read_json

NOT_UTF8 = "not UTF-8; save it as UTF-8, not as UTF-16 or Latin-1"
TEXTS = st.text(st.sampled_from('\\"u,:[]{} d8\t\u2028🔥'), max_size=8)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXTS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
)


def count(value: Any) -> int:
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return 1 + sum(map(count, inner))


@pytest.mark.slow
@given(VALUES, st.sampled_from([None, "\t"]), st.booleans(), st.sampled_from(["utf-8", "utf-8-sig"]))
def test_json_value_count_limit_is_exact(value: Any, indent: Any, escaped: bool, encoding: str) -> None:
    raw = json.dumps(value, indent=indent, ensure_ascii=escaped).encode(encoding)
    assert parse_json(raw, values_max=count(value)) == value
    with pytest.raises(DocumentError, match=r"more than \d+ values"):
        parse_json(raw, values_max=count(value) - 1)


@pytest.mark.parametrize("slice_bytes", range(2, 12))
def test_json_counts_are_exact_wherever_a_slice_ends(monkeypatch: pytest.MonkeyPatch, slice_bytes: int) -> None:
    monkeypatch.setattr("sybline.documents.json_reader._SLICE_BYTES", slice_bytes)
    value = {'a\\",': [[""], ["\\"], [], '\\\\"[,:{', {}], "": ["a long text, with commas, and: more"]}
    raw = json.dumps(value).encode()
    check_json_limits(raw, count(value), 8)
    with pytest.raises(DocumentError, match=f"values; it has {count(value)}"):
        check_json_limits(raw, count(value) - 1)
    with pytest.raises(DocumentError, match="more than 7 entries in lists; it has 8"):
        check_json_limits(raw, count(value), 7)


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        (
            b'{"a": {"b": 1},\n "c": [{"b": 1}, {"b": 2,\n"\\u0062": 3}]}',
            "line 3, column 1: the key 'b' is given twice",
        ),
        (b'{"a": "NaN",\n "b": NaN}', "line 2, column 7: NaN and Infinity are not JSON values"),
        (b"[-Infinity]", "line 1, column 2: NaN and Infinity are not JSON values"),
        (b"[1e999]", "line 1, column 2: a number is too large"),
        (b"[" + b"9" * 5000 + b"]", "line 1, column 2: a number is too large"),
        (b'["\\\\ud83d\\udd25"]', r"line 1, column 10: the surrogate escapes \ud800 to \udfff must come in pairs"),
        (b'{"\\uD83D": 1}', r"line 1, column 3: the surrogate escapes \ud800 to \udfff must come in pairs"),
        (b'{"a": 060}', "line 1, column 8: not valid JSON: expecting ',' delimiter"),
        (b"{}\n{}", "line 2, column 1: not valid JSON: extra data"),
        (b'{"a": "b', "line 1, column 7: not valid JSON: unterminated string"),
        (b" \n", "not valid JSON: the text is empty"),
        (b'{\n"\xe9": 1}', f"line 2: {NOT_UTF8}"),
        ("{}".encode("utf-16"), f"line 1: {NOT_UTF8}"),
        (
            '{"a":\u00a01}'.encode(),
            "line 1, column 6: not valid JSON: there is a no-break space where JSON allows only a plain space",
        ),
        (b"[" * 200_000, "nested too deeply: more than 64 levels"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_invalid_json_is_rejected_with_its_position(raw: bytes, message: str) -> None:
    with pytest.raises(DocumentError) as caught:
        parse_json(raw)
    assert str(caught.value) == message


def test_the_depth_limit_is_exact_and_ignores_brackets_in_strings() -> None:
    deepest = b"[" * DEPTH_MAX + b'"\\"[[["' + b"]" * DEPTH_MAX
    assert parse_json(deepest) == json.loads(deepest)
    with pytest.raises(DocumentError, match="nested"):
        parse_json(b"[" + deepest + b"]")


@pytest.mark.parametrize("item", [b"{},", b'"",', b"[1],", b"1.5,"])
def test_many_small_values_are_rejected_before_they_take_memory(item: bytes) -> None:
    raw = b"[" + item * (5_000_000 // len(item)) + b"0]"
    tracemalloc.start()
    try:
        with pytest.raises(DocumentError, match="more than 100000 values"):
            parse_json(raw)
        assert tracemalloc.get_traced_memory()[1] < 5 * len(raw)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("raw", [b'{"password": hunter2}', b'{"password": "hunter2\xff"}', b'["hunter2\\ud800"]'])
def test_parse_error_does_not_echo_values(raw: bytes) -> None:
    with pytest.raises(DocumentError) as caught:
        parse_json(raw)
    assert "hunter2" not in repr(caught.value) + "".join(traceback.format_exception(caught.value))


def test_line_number_of_a_json_entry_is_found() -> None:
    document = read_json(b'{"a": {"b": 1},\n "b": [[],\n  {"c":\n 1}]}')
    assert [document.find_line(path) for path in (["a", "b"], ["b"], ["b", 1, "c"], ["c"])] == [1, 2, 3, None]
