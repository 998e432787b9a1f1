"""`str.lower` as in Unicode 15.0, whatever version this Python has. Members with different Pythons must agree."""

from typing import Final

# The letters and marks that later versions have added. A test fails on a Python that knows further ones.
_ADDED: Final = """
    897 1ACF-1ADD 1AE0-1AEB 1C89-1C8A A7CB-A7CF A7D2 A7D4 A7DA-A7DC A7F1 10D4E 10D50-10D65 10D69-10D6D 10D6F-10D85 10EC5
    10EFA-10EFC 113BB-113C0 113CE 113D0 113D2 113E1-113E2 11B60 11B62-11B64 11B66 11DD9 11F5A 1611E-16129 1612D-1612F
    16D40-16D42 16D6B-16D6C 16EA0-16EB8 16EBB-16ED3 16FF2-16FF3 1E5EE-1E5EF 1E6E3 1E6E6 1E6EE-1E6EF 1E6F5 1E6FF
"""
# None of these characters changes in Unicode 15.0, but the lower case of a sigma depends on its neighbours. So each has
# a stand-in of its former kind: a space is no part of a word, "a" is cased, and an apostrophe is skipped.
_STAND_INS: Final = {
    **{
        code: " "
        for bounds in (each.split("-") for each in _ADDED.split())
        for code in range(int(bounds[0], 16), int(bounds[-1], 16) + 1)
    },
    0x295: "a",
    0x1171E: "'",
}


def to_lower_case(text: str) -> str:
    """Return what `text.lower()` returns on Python 3.12."""
    if text.isascii():
        return text.lower()
    text = text.replace("\u0130", "i\u0307")  # No other character becomes two, so the positions now stay.
    lowered = text.translate(_STAND_INS).lower()
    return "".join(old if ord(old) in _STAND_INS else new for old, new in zip(text, lowered, strict=True))
