"""Who made the current request, and which patients and records it concerned. The audit feed reports these facts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from consilium.gateway.core.requester import FhirRequester


@dataclass(slots=True)
class RequestFacts:
    """The facts that the handlers of one request have reported."""

    requester: FhirRequester | None = None
    patients: set[bytes] = field(default_factory=set)
    records: set[bytes] = field(default_factory=set)
    transaction: str = ""
    """The code of the IHE transaction, such as `ITI-83`, if the request is one."""


_current_facts: ContextVar[RequestFacts | None] = ContextVar("request facts", default=None)


@contextmanager
def collecting() -> Iterator[RequestFacts]:
    """Collect the facts that this task and its children report."""
    facts = RequestFacts()
    token = _current_facts.set(facts)
    try:
        yield facts
    finally:
        _current_facts.reset(token)


def report(
    *,
    requester: FhirRequester | None = None,
    patients: Iterable[bytes] = (),
    records: Iterable[bytes] = (),
    transaction: str = "",
) -> None:
    """Add facts about the current request. Outside `collecting`, this has no effect."""
    if (facts := _current_facts.get()) is not None:
        facts.requester = requester or facts.requester
        facts.patients.update(patients)
        facts.records.update(records)
        facts.transaction = transaction or facts.transaction
