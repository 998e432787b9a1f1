"""Compares the matcher with the engine of RabbitMQ, which is Erlang's `re`."""

import random
import subprocess
from pathlib import Path

from sybline.state_machine.patterns.matcher import compile_pattern
from tests.interop.amqp_suites.brokers import ERLANG_FLAGS
from tests.support.expressions import odd_expression, random_expression, random_name
from tests.support.installing import install_rabbitmq

_TIMEOUT_S = 600
_NAMES = 12
# It prints a line for each expression: `invalid`, or a digit for each name.
# With its start optimisation, PCRE 8.45 misses some matches after a leading lookahead, such as `(?=a)b?a` in `a`.
_PROGRAM = """
{ok, Text} = file:read_file("patterns.txt"),
Digit = fun(match) -> $1; (nomatch) -> $0 end,
Run = fun([Expression | Names]) -> case re:compile(Expression, [no_start_optimize]) of
    {ok, Compiled} -> [Digit(re:run(Name, Compiled, [{capture, none}])) || Name <- Names];
    _ -> "invalid" end end,
Read = fun(Line) -> [binary:decode_hex(Each) || Each <- binary:split(Line, <<",">>, [global])] end,
io:put_chars([[Run(Read(Line)), 10] || Line <- binary:split(Text, <<10>>, [global])]),
halt().
"""


def compare(seed: int, count: int, directory: Path) -> list[str]:
    """Return the differences. The matcher may reject an odd expression as unsupported, but never read it otherwise."""
    rng = random.Random(seed)
    cases = []
    for _ in range(count):
        cases.append([random_expression(rng), *(random_name(rng) for _ in range(_NAMES))])
        odd = odd_expression(rng)
        cases.append([odd, *(random_name(rng, f"aAbB1üÜ\n{odd}")[: rng.randint(1, 4)] for _ in range(_NAMES))])
    (directory / "patterns.txt").write_text("\n".join(",".join(text.encode().hex() for text in each) for each in cases))
    erlang = [install_rabbitmq(print) / "bin/erl", *ERLANG_FLAGS.split(), "-noshell", "-eval", _PROGRAM]
    output = subprocess.run(erlang, cwd=directory, capture_output=True, text=True, check=True, timeout=_TIMEOUT_S)
    differences = []
    for (expression, *names), expected in zip(cases, output.stdout.splitlines(), strict=True):
        try:
            found = "".join(str(int(each)) for each in map(compile_pattern(expression).matches, names))
        except ValueError as error:
            found = expected if "not supported" in str(error) else "invalid"
        if found != expected:
            differences.append(f"{expression!r} on {names}: {found}, but RabbitMQ has {expected}")
    return differences
