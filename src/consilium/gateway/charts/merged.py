"""Show the charts of accounts that staff have merged as one chart. Each account is opened under its own consent."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from decimal import Decimal
from typing import Final

import msgspec

from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.gate import Gate
from consilium.ledger.errors import Refused

NOT_OPENED: Final = frozenset(
    {"gateway.denied", "gateway.ended", "gateway.reason_required", "gateway.unreachable"}
)
"""The errors after which a result names a merged account instead of including its records."""
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


async def with_merged(
    charts: Charts, gate: Gate, requester: FhirRequester, chart: OpenChart
) -> list[OpenChart]:
    """Return a chart, followed by the charts of the merged accounts that the requester may read."""
    opened_charts = [chart]
    for account in await gate.joined_accounts(requester, chart.patient):
        try:
            opened_charts.append(
                await charts.open(replace(requester, automated=True, permitted_only=True), account)
            )
        except Refused as refusal:
            if refusal.code not in NOT_OPENED:
                raise
    return opened_charts


async def without_blocked(gate: Gate, requester: FhirRequester, chart: OpenChart) -> OpenChart:
    """Remove the records that a block in a merged account covers. The ledger knows no merge."""
    if await gate.merged_limit(requester, chart.patient) is None:
        return chart
    older_entries = [entry for versions in chart.older.values() for entry in versions]
    record_ids = [entry.record for entry in (*chart, *older_entries) if entry.record]
    if not (blocked_ids := await gate.forbidden_records(requester, chart.patient, record_ids)):
        return chart
    entries = [entry for entry in chart if entry.record not in blocked_ids]
    if (patient_entry := chart.find("Patient", chart.patient.hex())) and patient_entry.record in blocked_ids:
        entries.append(placeholder_patient(chart.patient))
    blocked_keys = {(entry.type, entry.id) for entry in chart if entry.record in blocked_ids}
    older_versions = {
        key: [version for version in versions if version.record not in blocked_ids]
        for key, versions in chart.older.items()
        if key not in blocked_keys
    }
    return replace(chart, entries=entries, older=older_versions, index={})


def joined(charts: Sequence[OpenChart], *, has_one_subject: bool = False) -> OpenChart:
    """Add the records of the other charts to the first, which supplies the Patient.

    A document needs `has_one_subject`, which makes the added records refer to the first chart's Patient.
    """
    first_chart, *other_charts = charts
    if not other_charts:
        return first_chart
    added_entries = [
        _about(entry, first_chart.patient) if has_one_subject else entry
        for chart in other_charts
        for entry in chart
        if entry.type != "Patient"
    ]
    return OpenChart(
        first_chart.patient,
        sorted([*first_chart, *added_entries], key=lambda entry: entry.recorded_ms),
        min(chart.until_ms for chart in charts),
        first_chart.older,
        is_incomplete=any(chart.is_incomplete for chart in charts),
        is_loading=any(chart.is_loading for chart in charts),
        has_lost_records=any(chart.has_lost_records for chart in charts),
        only_types=frozenset().union(*(chart.only_types for chart in charts)),
    )


def _about(entry: Entry, patient: bytes) -> Entry:
    old_reference, new_reference = (
        f'"Patient/{account.hex()}"'.encode() for account in (entry.patient, patient)
    )
    body = (entry.body or _encoder.encode(entry.resource)).replace(old_reference, new_reference)
    return replace(entry, body=body, resource=_decoder.decode(body))
