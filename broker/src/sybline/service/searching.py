"""Compares jobs as a person would: errors by their type, and searches in any case and without a job's module."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from sybline.jobs.calls import describe_call
from sybline.service.header_sets import read_header_set
from sybline.service.message_content import MessageContent
from sybline.util.error_texts import split_error, split_frame
from sybline.util.text import escape_controls, escape_unprintable, is_short_for

WORDS_MAX: Final = 16
WORD_CHARACTERS_MAX: Final = 1_000
_TYPE_CHARACTERS_MAX: Final = 100
# A class at the start of a text, also in a repr. `Http404` is one, and `ord_8f3a` is none.
_CLASS: Final = re.compile(r"(?:[\w<>]+\.)*(?:(?=[A-Z]\w*[a-z]{2})\w+|[A-Za-z_$]+)(?=: |:?$|\()", re.MULTILINE)
_QUOTED: Final = re.compile(r"""(?<!\w)(?:'[^']*'|"[^"]*")""")
_VARYING: Final = re.compile(r"[\d@/]")  # In an id, an address or a path.
_NUMBER: Final = re.compile(r"\d[^a-df-z]*")  # A header may store it in binary. A UUID is nearly never one.


def classify_error(text: str) -> str:
    """Return the class of an exception. For another text, return its first line with `*` for what may vary."""
    if found := _CLASS.match(text):
        return found[0][:_TYPE_CHARACTERS_MAX]
    words = _QUOTED.sub("*", text.strip().partition("\n")[0]).split()
    return " ".join("*" if _VARYING.search(each) else each for each in words)[:_TYPE_CHARACTERS_MAX].rstrip()


def name_cause(text: str) -> str:
    """Return the type of an error with its innermost frame, which tells two bugs with one exception apart."""
    exception, frames = split_error(text)
    if not frames:
        return classify_error(exception)
    place, wrapped = split_frame(frames[0])
    return f"{classify_error(exception)}{wrapped and f' from {classify_error(wrapped)}'} at {place}"


def is_shown_as(text: str, shown: str) -> bool:
    """Return whether a table may show an error in this way: as its cause, or escaped, cut and with its first frame."""
    (exception, frames), shown = split_error(text), escape_unprintable(shown)
    head = shown.removesuffix(escape_unprintable(f" at {frames[0]}")) if frames else shown
    exception = escape_unprintable(exception)
    if head == exception or (head.endswith("…") and head != "…" and exception.startswith(head[:-1])):
        return True
    return shown in (escape_unprintable(name_cause(text)), escape_unprintable(classify_error(text)))


class LooseSearch:
    """Conditions that ignore case. An empty one is no condition."""

    def __init__(self, words: Sequence[str], *, job: str = "", group: str = "", error: str = "") -> None:
        self._job, self._group, self._error = job.casefold(), group.casefold(), error
        self.texts = (*words, job, group)  # A match has each of them.
        self._words = [_compile_word(each.casefold()) for each in words]
        self._numbers = [_compile_word(each) for each in map(str.casefold, words) if _NUMBER.fullmatch(each)]
        self._has_call_syntax = any("=" in each or "(" in each for each in words)

    def accepts(self, content: MessageContent, error: str) -> bool:
        """Return whether a message with this error matches."""
        if self._error.casefold() not in error.casefold() and not is_shown_as(error, self._error):
            return False
        if self._group and escape_controls(self._group) != escape_controls(content.group.casefold()):
            return False
        if self._job and not is_short_for(self._job, content.job().casefold()):
            return False
        missing = self._words
        for text in map(str.casefold, _list_texts(content, error)):
            if not (missing := [each for each in missing if not each.search(text)]):
                return True
        if self._has_call_syntax:  # A pasted `page=3` is only in the call as rows show it.
            call = describe_call(content).casefold()
            if not (missing := [each for each in missing if not each.search(call)]):
                return True
        # Decoding headers is slow, and the stored form also has their names.
        stored = content.stored_headers.decode(errors="replace").casefold()
        if not all(each.search(stored) or each in self._numbers for each in missing):
            return False
        values = "\n".join(read_header_set(content.stored_headers).texts.values()).casefold()
        return all(each.search(values) for each in missing)


def _compile_word(word: str) -> re.Pattern[str]:
    """A number must stand alone, or 300 would be found in 1300 and in every fiftieth UUID."""
    if word.isdecimal():
        return re.compile(rf"{word}(?<![^\W_]{word})(?![^\W_])")  # The literal comes first, which is much faster.
    return re.compile(re.escape(word))


def _list_texts(content: MessageContent, error: str) -> Iterator[str]:
    yield f"{content.job()}\n{content.group}\n{error}"
    yield bytes(content.body).decode(errors="replace")
    yield from content.decoded_texts()
