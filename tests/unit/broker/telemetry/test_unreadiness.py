"""The reason why a member is not ready is logged at a limited rate."""

from structlog.testing import capture_logs

from sybline.telemetry.unreadiness import AGAIN_S, LASTS_S, UnreadinessLog
from tests.support.manual_clock import ManualClock

POLL_S = 0.5


def test_persistent_unready_reason_is_logged_periodically() -> None:
    clock = ManualClock()
    unreadiness = UnreadinessLog(clock)

    def logged(reason: str, seconds: float) -> list[str]:
        ends_s = clock.now_s + seconds
        with capture_logs() as lines:
            while clock.now_s < ends_s:
                unreadiness.log_if_due(reason)
                clock.now_s += POLL_S
        assert {line["event"] for line in lines} <= {"member_not_ready"}
        return [line["reason"] for line in lines]

    assert logged("no leader is known", LASTS_S) == [], "an election"
    assert logged("no room", LASTS_S + 1) == ["no room"]
    assert logged("no room", 2 * AGAIN_S) == ["no room", "no room"]
    assert logged("", 2 * AGAIN_S) == [], "it serves"
    flapping = [logged(reason, POLL_S) for _ in range(100) for reason in ("no room", "no leader is known")]
    assert not any(flapping)
