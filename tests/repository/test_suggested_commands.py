"""People paste the commands that messages suggest, so one function quotes every word in them."""

import ast
import re
import subprocess

import pytest

from sybline.util.shell import flag_words, format_command, operand_words
from tests.support.repository import ROOT, tracked

# A command begins a text or follows a backtick, a colon or an indentation. Its words are followed by a value.
COMMAND_WITH_VALUE = re.compile(r"(^|`|: |  )(sybline|kubectl|celery|helm)( [\w=/.-]+)+ [\w=/.-]*\{")
NO_COMMANDS = ("sybline backup {", "kubectl sybline {")  # The purpose of a derived key, and a program's name.


def list_f_strings(path):
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.JoinedStr):
            yield node.lineno, "".join(each.value if isinstance(each, ast.Constant) else "{}" for each in node.values)


def test_no_text_puts_a_value_into_a_command_by_itself():
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in (*tracked("broker/src/*.py"), *tracked("operator/src/*.py"))
        for line, text in list_f_strings(path)
        if COMMAND_WITH_VALUE.search(text) and not text.startswith(NO_COMMANDS)
    ]
    assert found == [], "use format_command"


@pytest.mark.parametrize("word", ["shop$(id)", "it's", 'a "b"', "`id`;", "a\nb\\n", "\x1b[31m'", "*", "~", "", "é !"])
def test_shell_reads_each_word_unchanged(word):
    command = format_command("printf", "[%s]", word)
    assert command.isprintable()
    assert subprocess.run(["bash", "-c", command], capture_output=True, check=True).stdout.decode() == f"[{word}]"


def test_leading_dash_makes_no_flag():
    assert operand_words("-a", *flag_words("--vhost", "-b"), *flag_words("--job", "")) == ["--vhost=-b", "--", "-a"]
