"""Collect what the response to the current request discloses, so that the gate can check it before it is sent."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import NamedTuple


class Disclosure(NamedTuple):
    """A resource that is about to leave the gateway. `patient` and `record` are ledger ids, or empty if it has none.

    `entry` is the chart's entry, if there is one, so that the gate can apply granular scopes to its content.
    """

    type: str
    patient: bytes = b""
    record: bytes = b""
    entry: object | None = None


@dataclass(slots=True)
class _Collector:
    disclosures: set[Disclosure] = field(default_factory=set)
    is_open: bool = True


_current_collector: ContextVar[_Collector | None] = ContextVar("disclosures", default=None)


@contextmanager
def collecting() -> Iterator[set[Disclosure]]:
    """Collect the disclosures of this task and its children. A child that outlives the block adds nothing more."""
    collector = _Collector()
    token = _current_collector.set(collector)
    try:
        yield collector.disclosures
    finally:
        collector.is_open = False
        _current_collector.reset(token)


def declare(
    resource_type: str, patient: bytes = b"", record_id: bytes = b"", entry: object | None = None
) -> None:
    """Declare that the current response contains a resource, or data derived from it."""
    if (collector := _current_collector.get()) is not None and collector.is_open:
        collector.disclosures.add(Disclosure(resource_type, patient, record_id, entry))
