"""Find the overridden alerts that would show a reader that the patient has sensitive records which they may not read.

For example, Dr Lee may read Ada's HIV medicine from another hospital, and overrides an alert about it. The override is
his own hospital's record, but a colleague with only a general consent must not see it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Set
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import msgspec

from consilium.appkit import sensitivity
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.network.history import RecordLine
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts
from consilium.gateway.charts.assembly import ChartRecord
from consilium.gateway.charts.chart import Entry
from consilium.ingest.classification.classifier import UNCLASSIFIED_LABEL

RECORD_SYSTEM: Final = "urn:consilium:record"
_SENSITIVE_CODES: Final = frozenset(
    label["code"] for label in (UNCLASSIFIED_LABEL, *sensitivity.security_labels(sensitivity.UNCLASSIFIED))
)
"""The security labels of a sensitive override. Earlier releases gave it those of all categories."""


def is_override(issue: Mapping[str, Any]) -> bool:
    """Return whether a DetectedIssue has a card's UUID and a clinician's ledger id, as every release's overrides do."""
    has_card_id = any(
        str(identifier.get("value")).startswith("urn:uuid:") for identifier in parts(issue.get("identifier"))
    )
    return has_card_id and bool(_clinicians(issue))


def is_hidden_override(issue: Mapping[str, Any], reader: bytes, readable_ids: Set[str]) -> bool:
    """Return whether a DetectedIssue is another clinician's override of a sensitive alert that the reader may not see.

    The reader sees it only if it names the alert's sources, and all of them are among `readable_ids`.
    """
    codes = {
        str(label.get("code")) for meta in parts(issue.get("meta")) for label in parts(meta.get("security"))
    }
    source_ids = _identifiers(issue.get("evidence"), "detail", RECORD_SYSTEM)
    return (
        is_override(issue)
        and not codes.isdisjoint(_SENSITIVE_CODES)
        and reader.hex() not in _clinicians(issue)
        and not (source_ids and source_ids <= readable_ids)
    )


def hidden_overrides(
    entries: Collection[Entry], lines: Iterable[RecordLine], scope: Scope, reader: bytes, institution: bytes
) -> set[bytes]:
    """Return the ids of the overrides that a reader at this institution may not see."""
    issues = [entry for entry in entries if entry.type == "DetectedIssue"]
    if not issues or scope.has_all_sensitive:
        return set()
    # Only the custodians know whether a consent's conditions exclude a record.
    readable_ids = {entry.record.hex() for entry in entries} | {
        line.record.hex()
        for line in lines
        if not scope.denies(line)
        and (
            line.author == institution
            or (scope.permits(line) and scope.conditional.isdisjoint((line.compartment, *line.also)))
        )
    }
    return {entry.record for entry in issues if is_hidden_override(entry.resource, reader, readable_ids)}


def confirm_own_override(record: ChartRecord, institution: bytes) -> ChartRecord:
    """Return a record as confirmed if it is an override that the reader's own institution wrote.

    Its reason is known there, even if the ledger has no treatment relationship. Another institution's record keeps the
    ledger's verdict, because any author could imitate an override.
    """
    if not record.confirmed and (record.type, record.author) == ("DetectedIssue", institution):
        with suppress(ValueError, RecursionError, msgspec.DecodeError):
            return replace(record, confirmed=is_override(msgspec.json.decode(record.payload, type=dict)))
    return record


def _clinicians(issue: Mapping[str, Any]) -> set[str]:
    return _identifiers(issue.get("mitigation"), "author", IDENTITY_SYSTEM)


def _identifiers(elements: Any, name: str, system: str) -> set[str]:
    """Return the values of one system's identifiers in the references with this name."""
    return {
        str(identifier.get("value"))
        for element in parts(elements)
        for reference in parts(element.get(name))
        for identifier in parts(reference.get("identifier"))
        if identifier.get("system") == system
    }
