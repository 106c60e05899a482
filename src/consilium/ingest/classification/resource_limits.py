"""Limit the memory and processor time of a program that reads one file."""

from __future__ import annotations

import resource
from contextlib import suppress
from typing import Final

MEMORY_BYTES_MAX: Final = 512 * 1024**2
CPU_S_MAX: Final = 10


def limit_resources(memory_bytes: int = MEMORY_BYTES_MAX, cpu_s: int = CPU_S_MAX) -> None:
    """Limit this process and its children. The soft limit of processor time ends it with a signal of its own."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # A core file would contain the letter.
    for limit, value in ((resource.RLIMIT_AS, memory_bytes), (resource.RLIMIT_CPU, cpu_s)):
        with suppress(ValueError):  # The inherited limit is lower, or the system does not have this one.
            resource.setrlimit(limit, (value, value + 1))
