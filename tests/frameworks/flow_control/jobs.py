"""The jobs of the programs in clients.py. Long ones reach the limits on unacked messages, and short ones the rate."""

import os
import time
from pathlib import Path

JOBS = [(number, "ab"[number % 3 == 0], 0.8 if number % 50 < 12 else 0.01) for number in range(150)]


def urls() -> list[str]:
    return os.environ["AMQP_URLS"].split()


def work(number: int, group: str, seconds: float) -> None:
    start_s = time.time_ns() / 1e9
    time.sleep(seconds)
    with Path("runs").open("a") as file:
        file.write(f"{number} {group} {start_s} {time.time_ns() / 1e9}\n")
