"""Runs RabbitMQ's PerfTest, and turns its verbose output into events. The arguments are its command and the queue type.

PerfTest puts a timestamp in nanoseconds into each message, which serves as its ID.
"""

import re
import subprocess
import sys

from tests.interop.amqp_suites.programs import events

LINES = {
    "sent": re.compile(r"message published, timestamp = (\d+)"),
    "confirmed": re.compile(r"message confirmed, type = ack, timestamp = (\d+)"),
    "consumed": re.compile(r"received message, timestamp = (\d+)"),
}


def main() -> None:
    options = (
        *("--uri", events.url(), "--queue", events.run_name(), "--verbose"),
        *("--confirm", "50", "--rate", "100", "--qos", str(events.PREFETCH), "--disable-connection-recovery"),
        *("--consumer-latency", "20000"),  # microseconds; half the publisher's rate, so that a backlog grows
    )
    seen: dict[str, set[str]] = {kind: set() for kind in LINES}
    last_id: int | None = None  # PerfTest publishes until it is ended, so messages after the stop are left out.
    finished = False
    with subprocess.Popen([*sys.argv[1:], *options], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            print(line, end="", flush=True)
            for kind, pattern in LINES.items():
                if (found := pattern.search(line)) and (last_id is None or int(found[1]) <= last_id):
                    seen[kind].add(found[1])
                    events.record(kind, found[1])
            if last_id is None and events.STOP.exists():
                last_id = max(map(int, seen["sent"]))
            if last_id is not None and not finished and seen["sent"] <= seen["confirmed"]:
                finished = True
                events.record("finished")
    sys.exit(f"PerfTest ended with status {process.returncode}")


if __name__ == "__main__":
    main()
