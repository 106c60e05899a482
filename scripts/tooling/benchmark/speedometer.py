"""Track the machine's speed under load by measuring the CPU time of a few signature verifications.

A virtual machine may take twice as long for the same work in one minute as in the next. A load that is a share of the
peak has to follow that, or a long run measures the machine's neighbours.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from typing import Final

from nacl import bindings

SAMPLE_EVERY_S: Final = 0.25
CHECKS: Final = 16
"""The number of verifications in one sample, which uses about 0.4% of a core."""
RECENT_SAMPLES: Final = 20


class Speedometer:
    """Samples the machine's speed. `samples_us` has the CPU time of one verification for each sample."""

    def __init__(self) -> None:
        self._key, secret = bindings.crypto_sign_seed_keypair(bytes(32))
        self._signed = bindings.crypto_sign(bytes(32), secret)
        self.samples_us: list[float] = []
        self._sample()

    @property
    def check_us(self) -> float:
        """Return the recent CPU time of one signature verification, in microseconds."""
        return statistics.fmean(self.samples_us[-RECENT_SAMPLES:])

    async def run(self) -> None:
        """Take samples until the task is cancelled."""
        while True:
            await asyncio.sleep(SAMPLE_EVERY_S)
            self._sample()

    def _sample(self) -> None:
        bindings.crypto_sign_open(self._signed, self._key)  # brings its tables into the processor's cache
        started_s = time.thread_time()
        for _ in range(CHECKS):
            bindings.crypto_sign_open(self._signed, self._key)
        self.samples_us.append((time.thread_time() - started_s) / CHECKS * 1e6)
