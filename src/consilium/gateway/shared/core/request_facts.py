"""Who made the current request, and which patients and records it concerned. The audit feed reports these facts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from consilium.gateway.shared.core.requester import FhirRequester


@dataclass(slots=True)
class RequestFacts:
    """The facts that the handlers of one request have reported."""

    requester: FhirRequester | None = None
    patients: set[bytes] = field(default_factory=set)
    records: set[bytes] = field(default_factory=set)
    transaction: str = ""
    """The code of the IHE transaction, such as `ITI-83`, if the request is one."""
    source: str = ""
    """The application that answered, or another name for the data if it is not the chart."""
    is_read: bool | None = None
    """Whether the request changes nothing, if its route declares that."""
    read: set[bytes] = field(default_factory=set)
    """The patients whose data the response contains, even if the request is a write."""
    refused: set[bytes] = field(default_factory=set)
    """The patients whose charts the requester was refused, even if the request succeeds without them."""
    hidden: set[bytes] = field(default_factory=set)
    """The patients whom the gate hid from an application. They count as refused if the request then fails."""
    charts: dict[bytes, bool] = field(default_factory=dict)
    """The charts that were opened, and whether each had general records."""
    reasons: dict[bytes, str] = field(default_factory=dict)
    """The stated reason for each chart that was opened without a treatment relationship."""
    change_reasons: dict[bytes, str] = field(default_factory=dict)
    """The stated reason for a change to each chart. Only the institution's audit log gets it."""
    assigned_roles: dict[bytes, list[str]] = field(default_factory=dict)
    """The new roles of each staff member whom an administrator has added or changed."""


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


def report_access(
    *,
    source: str = "",
    is_read: bool | None = None,
    read: Iterable[bytes] = (),
    refused: Iterable[bytes] = (),
    hidden: Iterable[bytes] = (),
) -> None:
    """Add facts for the patients' log of reads. `RequestFacts` explains them."""
    if (facts := _current_facts.get()) is not None:
        facts.source = source or facts.source
        facts.is_read = facts.is_read if is_read is None else is_read
        facts.read.update(read)
        facts.patients.update(facts.read)
        facts.refused.update(refused)
        facts.hidden.update(hidden)


def report_refusal(patients: Iterable[bytes]) -> None:
    """Report that these patients' data was refused to the requester."""
    report_access(refused=set(patients))


def withdraw_refusal(patient: bytes) -> None:
    """Report that a patient's chart has opened after all."""
    if (facts := _current_facts.get()) is not None:
        facts.refused.discard(patient)


def report_read(patients: Iterable[bytes]) -> None:
    """Report that the response contains these patients' data."""
    report_access(read=patients)


def report_chart(patient: bytes, *, has_general_records: bool) -> None:
    """Report that the current request has opened a patient's chart."""
    if (facts := _current_facts.get()) is not None:
        facts.charts[patient] = has_general_records


def report_reason(patient: bytes, reason: str) -> None:
    """Report the reason that the requester has stated for opening a patient's chart."""
    if (facts := _current_facts.get()) is not None:
        facts.reasons[patient] = reason


def report_change_reason(patient: bytes, reason: str) -> None:
    """Report the reason that the requester has stated for changing a patient's chart."""
    if (facts := _current_facts.get()) is not None:
        facts.change_reasons[patient] = reason


def report_roles(practitioner: bytes, roles: Iterable[str]) -> None:
    """Report that the requester has replaced a staff member's roles."""
    if (facts := _current_facts.get()) is not None:
        facts.assigned_roles[practitioner] = sorted(set(roles))


def current_requester() -> FhirRequester | None:
    """Return the current request's requester, or None if there is none."""
    facts = _current_facts.get()
    return None if facts is None else facts.requester
