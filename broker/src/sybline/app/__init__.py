"""One member as a process. `member_process` wires its parts, and `process` connects it to the operating system."""

from sybline.app.member_process import MemberProcess, StartError
from sybline.app.process import run

__all__ = ["MemberProcess", "StartError", "run"]
