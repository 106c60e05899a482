"""Keep the override of a sensitive alert from the colleagues who may not read what the alert was about.

For example, Dr Lee overrides an alert about Ada's HIV medicine from another hospital. The override is his hospital's
record, which his colleagues would otherwise read without Ada's consent. The gateway applies the same rule to charts.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from consilium.client.documents import overrides
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import denied_compartments
from consilium.contracts.records import records
from consilium.ledger.state import StateReader


def is_hidden(
    issue: Mapping[str, Any],
    record: records.Record,
    reader: bytes,
    purpose: str,
    state: StateReader,
    now_ms: int,
) -> bool:
    """Return whether a DetectedIssue of the institution is an override that one of its practitioners may not read."""
    patient = records.patient_of(state, record)
    facts, denied_ids = (
        gather(state, reader, patient, now_ms),
        denied_compartments(state, reader, patient, purpose, now_ms),
    )

    def is_permitted(compartment_id: bytes) -> bool:
        compartment = records.COMPARTMENTS.get(state, compartment_id)
        ruling = decide(
            Question(facts, compartment_id, compartment is not None and compartment.general, purpose, now_ms)
        )
        return ruling.allow and compartment_id not in denied_ids

    def may_read(source: records.Record) -> bool:
        compartment_ids = (source.compartment, *source.also)
        if source.author == record.author:
            return denied_ids.isdisjoint(compartment_ids)
        return all(map(is_permitted, compartment_ids))

    readable_ids = set()
    for source_id in overrides.source_ids(issue):
        with suppress(ValueError):  # An id that is not a record's names nothing that the reader may read.
            if (source := records.RECORDS.get(state, bytes.fromhex(source_id))) and may_read(source):
                readable_ids.add(source_id)
    return overrides.is_hidden_override(issue, reader, readable_ids) and not all(
        map(is_permitted, (record.compartment, *record.also))
    )
