"""Treat the records that a treating clinician has accepted as confirmed, for the readers at her institution.

For example, Northgate sends a summary without a recorded treatment, and Dr Lee at Riverside accepts it. Her acceptance
is Riverside's own record, which lists ledger ids. It copies no content, so each record keeps its author and its
categories, and the patient can still withhold, hide or erase it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import msgspec

from consilium.formats.clinical.decisions import DECISION, REVIEW
from consilium.formats.fhir.values import parts, text
from consilium.gateway.shared.charts.assembly import ChartRecord

ACCEPTANCE: Final = "urn:consilium:acceptance"
"""The extension of a Basic resource whose `valueString` is the ledger id of one accepted version."""


def with_accepted(records: Sequence[ChartRecord], institution: bytes) -> list[ChartRecord]:
    """Return a chart's records, of which those that the institution has accepted are now confirmed."""
    if all(record.confirmed for record in records):
        return list(records)
    accepted_ids = {
        record_id
        for record in records
        if (record.type, record.author) == ("Basic", institution) and record.confirmed and record.is_current
        for record_id in _listed_ids(record.payload)
    }
    # An unconfirmed correction stands next to the confirmed version, which an acceptance must not displace.
    confirmed_resources = {record.first_record for record in records if record.confirmed}
    return [
        replace(record, confirmed=True)
        if record.record.hex() in accepted_ids
        and record.first_record not in confirmed_resources
        and _is_acceptable(record)
        else record
        for record in records
    ]


def _listed_ids(payload: bytes) -> list[str]:
    if ACCEPTANCE.encode() not in payload:
        return []
    try:
        resource = msgspec.json.decode(payload, type=dict)
    except msgspec.DecodeError, RecursionError:
        return []
    return [
        text(part.get("valueString"))
        for part in parts(resource.get("extension"))
        if part.get("url") == ACCEPTANCE
    ]


def _is_acceptable(record: ChartRecord) -> bool:
    """Return whether a record only states a fact. It must not change who the patient is, or act as a prescriber."""
    if record.type not in ("List", "MedicationStatement"):
        return record.type != "Patient"
    try:
        content = msgspec.json.encode(msgspec.json.decode(record.payload))  # An escape must not hide a URL.
    except msgspec.DecodeError, RecursionError:
        return False
    return not any(url.encode() in content for url in (DECISION, REVIEW))
