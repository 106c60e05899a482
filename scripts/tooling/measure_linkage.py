#!/usr/bin/env python3
"""Measure how often a member can link a prescription's transaction to its patient's chart entry.

It prints the table of docs/concepts/filing.md. The traffic is simulated from a fixed seed. The batch times and the
padded sizes come from the product's code.

Prescriptions arrive at random, and each has one chart entry. The observer knows the batching rules, can tell those
entries from other records, and guesses evenly among the entries that fit.

A prescriber's check for interactions can read the chart through the ledger a few seconds before the prescription. That
read names the patient, so the observer needs no chart entry. The model counts no other automated reads.
"""

from __future__ import annotations

import bisect
import random
from collections import defaultdict
from collections.abc import Iterator, Sequence
from statistics import fmean
from typing import Final, NamedTuple

from consilium.client.crypto import stream, texts
from consilium.gateway.protocols.writes.filed_entries import batch_start_ms

HOUR_MS: Final = 3_600_000
HOURS: Final = 100
RATES: Final = {"quiet": 4, "busy": 120}
"""Prescriptions per hour."""
NETWORK: Final = ("quiet",) * 10 + ("busy",) * 2
RECORDING_MS: Final = (500, 3_000)
"""The shortest and longest time from an entry's release to its block."""
READ_WINDOW_MS: Final = 10_000
"""The longest time from the prescriber's read to the prescription."""
ORDER_BYTES_MEDIAN: Final = 1_500
DELAYS_S: Final = {"None": 0, "1 minute": 60, "15 minutes": 900}


class Prescription(NamedTuple):
    """What the observer sees of a prescription, and of its chart entry."""

    institution: int
    issued_ms: int
    text_bytes: int
    recorded_ms: int
    entry_bytes: int


def simulate(delay_s: int, hours: int, seed: int = 1) -> list[Prescription]:
    """Return the network's prescriptions in the order of their chart entries."""
    generator, prescriptions = random.Random(seed), []
    for institution, kind in enumerate(NETWORK):
        for _ in range(RATES[kind] * hours):
            issued_ms = generator.randrange(hours * HOUR_MS)
            order_bytes = min(int(ORDER_BYTES_MEDIAN * generator.lognormvariate(0, 0.5)), texts.LENGTHS[-1])
            text_bytes = next(length for length in texts.LENGTHS if length >= order_bytes)
            recorded_ms = _release_ms(issued_ms, delay_s) + generator.randint(*RECORDING_MS)
            prescriptions.append(
                Prescription(institution, issued_ms, text_bytes, recorded_ms, stream.padded_size(order_bytes))
            )
    return sorted(prescriptions, key=lambda prescription: prescription.recorded_ms)


def _release_ms(issued_ms: int, delay_s: int) -> int:
    if not delay_s:
        return issued_ms
    previous_batch_ms = batch_start_ms(issued_ms, delay_s)
    return batch_start_ms(previous_batch_ms + delay_s * 1_000, delay_s)


def chances(prescriptions: Sequence[Prescription], delay_s: int) -> Iterator[tuple[str, float, float, float]]:
    """Yield each prescription's kind of institution, and the chance of guessing its entry from each set of clues."""
    times = [prescription.recorded_ms for prescription in prescriptions]
    entry_sizes: defaultdict[int, set[int]] = defaultdict(set)
    for prescription in prescriptions:
        entry_sizes[prescription.text_bytes].add(prescription.entry_bytes)
    for prescription in prescriptions:
        earliest_ms, latest_ms = (_release_ms(prescription.issued_ms, delay_s) + ms for ms in RECORDING_MS)
        by_time = prescriptions[
            bisect.bisect_left(times, earliest_ms) : bisect.bisect_right(times, latest_ms)
        ]
        by_writer = [entry for entry in by_time if entry.institution == prescription.institution]
        by_size = [entry for entry in by_writer if entry.entry_bytes in entry_sizes[prescription.text_bytes]]
        yield NETWORK[prescription.institution], 1 / len(by_time), 1 / len(by_writer), 1 / len(by_size)


def chance_by_read(prescriptions: Sequence[Prescription], kind: str) -> float:
    """Return the mean chance of guessing the patient among the reads that an institution made just before."""
    generator, shares = random.Random(1), []
    for institution in (index for index, other_kind in enumerate(NETWORK) if other_kind == kind):
        issued = sorted(entry.issued_ms for entry in prescriptions if entry.institution == institution)
        reads = sorted(issued_ms - generator.randrange(READ_WINDOW_MS) for issued_ms in issued)
        shares += [
            1
            / (bisect.bisect_right(reads, issued_ms) - bisect.bisect_left(reads, issued_ms - READ_WINDOW_MS))
            for issued_ms in issued
        ]
    return fmean(shares)


def table(hours: int = HOURS) -> str:
    """Return the results in Markdown."""
    lines = [
        "| Institution | Delay | By timing | And writer | And size | Certain | By the prescriber's read |",
        "| --- " * 7 + "|",
    ]
    traffic = {name: simulate(delay_s, hours) for name, delay_s in DELAYS_S.items()}
    results = {name: list(chances(traffic[name], delay_s)) for name, delay_s in DELAYS_S.items()}
    for kind, rate in RATES.items():
        for delay_name, rows in results.items():
            own_rows = [row[1:] for row in rows if row[0] == kind]
            shares = [*map(fmean, zip(*own_rows, strict=True)), fmean(row[-1] == 1 for row in own_rows)]
            shares.append(chance_by_read(traffic[delay_name], kind))
            cells = [
                f"{kind.capitalize()}, {rate} an hour",
                delay_name,
                *(f"{share:.1%}" for share in shares),
            ]
            lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


if __name__ == "__main__":
    print(table())
