"""Measure the machine's baseline in each round: signature verifications and SHA-256.

Every validator verifies every client signature, so n validators on c cores cannot commit more than c *
(verifications per second and core) / n transactions per second. PyNaCl verifies 512-byte messages on all cores
concurrently, so other load on the machine slows the baseline and the benchmark alike.
"""

from __future__ import annotations

import hashlib
import os
import statistics
import threading
import time
from dataclasses import dataclass
from typing import Final

from nacl import bindings

MESSAGE_BYTES: Final = 512
MEASURED_S: Final = 1.0
BURST: Final = 64
SAMPLE_BURST: Final = 21
SAMPLE_INTERVAL_S: Final = 0.25
REFERENCE_US: Final = 75.0
"""Absolute targets apply to a machine on which one verification takes this much CPU time."""


@dataclass(frozen=True, slots=True)
class Ceiling:
    """The machine's baseline.

    `verifies_per_s` is the rate on all cores together. `verify_cpu_us` is the CPU time of one verification, which
    other load hardly affects. `sha256_us` is for 64 bytes on one core.
    """

    cores: int
    verifies_per_s: float
    verify_cpu_us: float
    sha256_us: float

    def tps(self, validators: int) -> float:
        """Return the upper bound on transactions per second for this number of validators on this machine."""
        return self.verifies_per_s / validators


def scaled(reference_ms: float, verify_cpu_us: float) -> float:
    """Scale a time target to a machine on which one verification takes `verify_cpu_us`."""
    return reference_ms * verify_cpu_us / REFERENCE_US


def cores() -> int:
    """Return the number of CPU cores that this process may use."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def measure(seconds: float = MEASURED_S) -> Ceiling:
    """Verify signatures on all cores for this long. Verification releases the GIL, so threads use all cores."""
    key, secret = bindings.crypto_sign_seed_keypair(bytes(range(32)))
    signed_message = bindings.crypto_sign(os.urandom(MESSAGE_BYTES), secret)
    counts, cpu_s = [0] * cores(), [0.0] * cores()
    deadline_s = time.perf_counter() + seconds

    def verify_loop(thread_index: int) -> None:
        verified_count, started_s = 0, time.thread_time()
        while time.perf_counter() < deadline_s:
            for _ in range(BURST):
                bindings.crypto_sign_open(signed_message, key)
            verified_count += BURST
        counts[thread_index], cpu_s[thread_index] = verified_count, time.thread_time() - started_s

    started_s = time.perf_counter()
    threads = [
        threading.Thread(target=verify_loop, args=(thread_index,)) for thread_index in range(len(counts))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    took_s = time.perf_counter() - started_s
    total = sum(counts)
    return Ceiling(len(counts), total / took_s, sum(cpu_s) / total * 1e6, sha256_us())


class SpeedProbe:
    """Samples the CPU time of one verification while a `with` block runs, using less than 1% of one core.

    A virtual machine's speed can change by half within a minute, so a long run needs more than one measurement.
    """

    def __init__(self) -> None:
        self._samples_us: list[float] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._sample)

    def __enter__(self) -> SpeedProbe:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    @property
    def verify_cpu_us(self) -> float:
        """The CPU time of one signature verification in microseconds, as the harmonic mean of the samples."""
        return statistics.harmonic_mean(self._samples_us)

    def _sample(self) -> None:
        key, secret = bindings.crypto_sign_seed_keypair(bytes(range(32)))
        signed_message = bindings.crypto_sign(os.urandom(MESSAGE_BYTES), secret)
        while not self._samples_us or not self._stop.wait(SAMPLE_INTERVAL_S):
            times_s = []
            for _ in range(SAMPLE_BURST):
                started_s = time.thread_time()
                bindings.crypto_sign_open(signed_message, key)
                times_s.append(time.thread_time() - started_s)
            self._samples_us.append(statistics.median(times_s) * 1e6)  # The median ignores cold caches.


def sha256_us(count: int = 20_000) -> float:
    """Measure the microseconds that SHA-256 takes for 64 bytes, the smallest input that the state trie hashes."""
    data = bytes(64)
    started_s = time.perf_counter()
    for _ in range(count):
        hashlib.sha256(data).digest()
    return (time.perf_counter() - started_s) / count * 1e6
