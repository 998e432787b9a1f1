"""The differences from RabbitMQ 4.2 that are intended. Each names its row in docs/amqp-differences.md."""

import re
from typing import NamedTuple

from tests.interop.amqp_suites.differential.client import MISSING


class Intended(NamedTuple):
    """All three patterns must match."""

    row: str  # The beginning of the row's first cell.
    shows: str  # In the text of Sybline's error, or in the lines of the difference.
    step: str = ""  # In the last step.
    earlier: str = ""  # In any step so far.


def _rabbitmq_closes(code: int) -> str:
    return rf"^-\S+ replies: \w+\.close reply_code={code}"


def _both_close(rabbitmq: int, sybline: int) -> str:
    return rf"{_rabbitmq_closes(rabbitmq)}[\s\S]*^\+\S+ replies: channel\.close reply_code={sybline}"


_LIMIT = "'(x-)?max-length"
_OTHER_MESSAGES = r"^[-+](queue|. consumer|. returns)"
_NO_COMMIT = r"(?:(?!\1 tx\.).*\n)*"
_CHANGE_BEFORE_COMMIT = rf"^(.) publish.*\n{_NO_COMMIT}. (queue\.|exchange\.|disconnect).*\n{_NO_COMMIT}\1 tx\.commit\Z"
_OVERSIZED = r"'(x-)?max-length-bytes'[\s\S]*body_bytes=(9|140000) .*(\Z|[\s\S]*(tx\.commit|nack|reject).*\Z)"
_MAY_PARK = r"\A(?=[\s\S]*'reject-publish')(?=[\s\S]*'(x-)?dead-letter-exchange')"
_CONSUMED_LENGTH_0 = r"'(x-)?max-length(-bytes)?': 0[\s\S]*basic\.consume"
_LIMIT_BY_POLICY = r"\A(?=[\s\S]*'x-max-priority')(?=[\s\S]*setpolicy.*'max-length)"
_SINGLE = "'x-single-active-consumer': True"

# Sybline closes the channel and changes nothing. RabbitMQ then does not get the step, and the sequence goes on.
REFUSALS = (
    Intended("`x-overflow: reject-publish-dlx`", "'reject-publish-dlx' is not supported"),
    Intended("Names and binding keys", "must not contain control characters", r"\\t|routing.key.{1,3}'[^']*\\n"),
    Intended("Names and binding keys", "must not contain '/'", r"(exchange|source|destination).{1,3}'a/b'"),
    Intended("Topic patterns", "more than 2 '#'", "#.*#.*#"),
    Intended("Single active consumer", "single_active_consumer; use basic.consume", r"^. basic\.get"),
    Intended("Single active consumer", "locked queue", r"^. basic\.get", r"basic\.consume.* exclusive=True"),
    Intended("Durability", "inequivalent arg 'x-(delivery-limit|dead-letter-strategy)'"),
    Intended("Invalid requests", "invalid arg 'x-dead-letter-strategy'", "'x-dead-letter-strategy': 'unknown'"),
    Intended("Invalid requests", "invalid arg 'x-consumer-timeout'", "'x-consumer-timeout': ('long'|-1)"),
    Intended("Invalid requests", "locked queue", r"^. queue\.unbind", "exclusive=True"),
)
# The brokers' states differ after these, so the sequence ends.
BEHAVIOURS = (
    Intended("Length limits", r"^\+. (confirms: basic\.nack|replies: channel\.close)|^\+queue", earlier=_OVERSIZED),
    Intended("Length limits", _OTHER_MESSAGES, "requeue=True", _LIMIT),
    Intended("Length limits", rf"^ . replies: (\w+\.close|end of stream)[\s\S]*{_OTHER_MESSAGES}", earlier=_LIMIT),
    Intended("Length limits", r"^-. consumer .*basic\.deliver", r"publish.* count=[24]|tx\.commit", _LIMIT),
    Intended("Length limits", r"^ . consumer .*basic\.deliver[\s\S]*^\+queue", "publish.* count=[24]", _LIMIT),
    Intended("Length limits", r"^\+.*basic\.(getok|deliver)", earlier=f"{_LIMIT}.*'x-max-priority|{_LIMIT_BY_POLICY}"),
    Intended("Length limits", _OTHER_MESSAGES, earlier=r"'(x-)?max-length-bytes': 0[\s\S]*body_bytes=0"),
    Intended("Length limits", r"^-.*reason=S:maxlen[\s\S]*^\+.*reason=S:expired", earlier=_CONSUMED_LENGTH_0),
    Intended("Policies", r"^\+queue", "setpolicy", _LIMIT),
    Intended("Full dead-letter queue", r"^!.*queue is full", earlier=_MAY_PARK),
    Intended("Dead-letter order", r"^\+.*x-death", earlier=r"requeue=True[\s\S]*nack .*multiple=True$"),
    Intended("Dead-letter order", r"^\+.*x-death=.*count=l:([2-9]|\d\d)", earlier="dead-letter-routing-key"),
    Intended("Full dead-letter queue", r"^\+queue", r"basic\.(nack|reject)|tx\.commit", _MAY_PARK),
    Intended(
        "Dead-letter order",
        r"^-.*basic\.deliver[\s\S]*^\+.*x-death.*priority=",
        r"basic\.(nack|reject)",
        "'x-max-priority'",
    ),
    Intended("Expiry", rf"{_OTHER_MESSAGES}|^[-+].*getok|^[-+]. confirms", earlier="'expiration': '-?0'"),
    Intended("Short times", r"^\+.*getok", r"basic\.get", "message-ttl': 0"),
    Intended("Prefetch", r"^[-+]D consumer .*basic\.deliver", earlier=r"^D basic\.consume[\s\S]*^D basic\.qos"),
    Intended(
        "Prefetch", r"^\+. consumer .*basic\.deliver", earlier=r"^(.) basic\.get[\s\S]*^\1 basic\.qos global_=True"
    ),
    Intended("Transactions", _OTHER_MESSAGES, earlier=_CHANGE_BEFORE_COMMIT),
    Intended("Transactions", _rabbitmq_closes(506), r"tx\.commit", r"^(.) publish[\s\S]*queue\.delete"),
    Intended("Properties", r"^\+.*(expiration=(S:)?[-+0]\d|BCC=\[\])"),
    Intended("Single active consumer", r"^!.*use basic\.consume", r"then=\('basic\.get'", _SINGLE),
    Intended("Single active consumer", _rabbitmq_closes(403), r"basic\.consume.* exclusive=True", _SINGLE),
    Intended("Durability", _rabbitmq_closes(406), r"queue\.declare.*'x-(delivery-limit|dead-letter-strategy)'"),
    Intended(
        "Invalid requests",
        _rabbitmq_closes(406),
        r"declare.*(: None|'(x-overflow|alternate-exchange)': ''|'x-queue-|exchange='amq\.)",
    ),
    Intended("Invalid requests", _rabbitmq_closes(530), "'virtual_host': ''"),
    Intended("Invalid requests", _both_close(541, 406), "'x-queue-type': "),
    Intended("Invalid requests", _rabbitmq_closes(404), r"queue\.declare.* passive=True queue=''$"),
    Intended("Invalid requests", _both_close(404, 405), r"queue\.bind"),
    Intended("Invalid requests", _both_close(406, 405), r"queue\.bind"),
    Intended("Invalid requests", _both_close(404, 406), r"basic\.consume.*'x-priority': '"),
    Intended("Invalid requests", _both_close(406, 403), r"exchange\.declare.* exchange_type='(unknown||Direct)'"),
)


def find_refusal(steps: list[str], errors: list[str]) -> Intended | None:
    """Return the entry that explains an error with which Sybline has answered the last of the steps."""
    return _find(REFUSALS, errors, steps)


def find_intended(steps: list[str], difference: list[str]) -> Intended | None:
    """Return the entry that explains a difference after the last of the steps."""
    return _find(BEHAVIOURS, difference, steps)


def _find(entries: tuple[Intended, ...], shown: list[str], steps: list[str]) -> Intended | None:
    texts = "\n".join(shown), steps[-1], "\n".join(steps)
    if "INTERNAL_ERROR - " in texts[0] or f": {MISSING}" in texts[0]:  # Nothing explains a crash or a hang.
        return None
    for each in entries:
        if all(re.search(pattern, text, re.MULTILINE) for pattern, text in zip(each[1:], texts, strict=True)):
            return each
    return None
