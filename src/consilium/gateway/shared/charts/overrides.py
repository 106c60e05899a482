"""Find the overridden alerts that would show a reader that the patient has sensitive records which they may not read.

For example, Dr Lee may read Ada's HIV medicine from another hospital, and overrides an alert about it. The override is
his own hospital's record, but a colleague with only a general consent must not see it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace

import msgspec

from consilium.client.documents.overrides import is_hidden_override, is_override
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.network.history import RecordLine
from consilium.gateway.shared.charts.assembly import ChartRecord
from consilium.gateway.shared.charts.chart import Entry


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
