"""What can be subscribed to, and which events of the ledger may be news of it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from consilium.contracts.access import accounting
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX, Event

PREFIX: Final = "urn:consilium:topic:"


@dataclass(frozen=True, slots=True)
class Topic:
    """`url` is its canonical name. `types` are those that its news is of; none: any. `named` says that a subscription
    names its patient."""

    url: str
    types: frozenset[str] = frozenset()
    named: bool = False


RECORD: Final = Topic(f"{PREFIX}record")
"""A new record in a chart that the subscriber may read."""
RESULT: Final = Topic(f"{PREFIX}result", frozenset({"DiagnosticReport", "Observation"}))
"""A result for what the subscriber's institution ordered."""
ACCESS: Final = Topic(f"{PREFIX}access", frozenset({"AuditEvent"}), named=True)
"""Somebody asked for a patient's records."""
CONSENT: Final = Topic(f"{PREFIX}consent", frozenset({"Consent"}), named=True)
"""A consent was proposed, and waits for the patient's signature."""

TOPICS: Final[Mapping[str, Topic]] = {one.url: one for one in (RECORD, RESULT, ACCESS, CONSENT)}
KINDS: Final = (records.COMPLETED.name, accounting.DECIDED.name, accounting.OPENED.name)
"""The events of the ledger that may be news. Proposed consents are files of the endpoint."""


def concerns(event: Event) -> tuple[frozenset[str], bytes, bytes] | None:
    """Of which topics an event may be news, of which patient, and what names it there: a bundle of records, or a
    transaction. None where it concerns no patient."""
    if event.kind == records.COMPLETED.name:
        completed = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
        return frozenset({RECORD.url, RESULT.url}), event.subjects[0], completed.bundle
    if event.kind == accounting.DECIDED.name:
        patient = codec.decode(event.data, accounting.AccessDecided, EVENT_BYTES_MAX).patient
    else:
        patient = codec.decode(event.data, accounting.SummaryDisclosed, EVENT_BYTES_MAX).patient
    return None if patient is None else (frozenset({ACCESS.url}), patient, event.transaction)
