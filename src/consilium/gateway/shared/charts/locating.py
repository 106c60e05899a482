"""Find a resource's chart from its id, whatever the gateway has in memory.

A resource has the id of its first record, and the ledger names that record's patient. The caller opens the chart as a
search would. For another network's record, the gateway has stored the patient (`served_ids`).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final

from consilium.client.session import Session
from consilium.contracts.records.records import COMPARTMENTS, RECORDS
from consilium.gateway.shared.charts.chart import Charts, OpenChart, keep_open
from consilium.gateway.shared.charts.file_entries import DOCUMENT_PREFIX
from consilium.gateway.shared.charts.merged import without_blocked
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.charts.pressures import panel_id
from consilium.gateway.shared.charts.provenance import PREFIX
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import covers_patient
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

_RESOURCE_ID: Final = re.compile(rf"(?:{PREFIX}|{DOCUMENT_PREFIX})?([0-9a-f]{{32}})")


def not_found_error(resource_type: str, resource_id: str) -> Refused:
    """Return the error for an unknown id, which is also the error for a forbidden one."""
    return Refused(
        "gateway.not_found", f"{resource_type}/{resource_id} is not in any chart that you can open"
    )


async def patient_of_record(session: Session, record_id: bytes) -> bytes | None:
    """Return the account that has a record, or None if the ledger does not know the record."""
    record = await session.state(RECORDS, record_id)
    compartment = None if record is None else await session.state(COMPARTMENTS, record.compartment)
    return None if compartment is None else compartment.patient


async def open_by_resource_ids(
    charts: Charts, gate: Gate, requester: FhirRequester, resource_ids: Iterable[str]
) -> list[OpenChart]:
    """Open the charts of stored or derived resources. A forbidden id adds no chart, exactly like an unknown one.

    Raises:
        Refused: as `Charts.open`, except for `gateway.denied`.
    """
    opened_charts = []
    for patient, record_ids in (await _records_by_patient(gate, requester, resource_ids)).items():
        try:
            if await gate.hidden_patients(requester, [patient]):
                request_facts.report_refusal([patient])
                continue
            chart = await without_blocked(
                gate, requester, await charts.open(requester.for_locating(), patient)
            )
        except Refused as refusal:
            # Asking for a reason would confirm that a forbidden record exists.
            is_forbidden = refusal.code == "gateway.denied" or (
                refusal.code == "gateway.reason_required"
                and not await _may_read_any(gate, requester, patient, record_ids)
            )
            if not is_forbidden:
                raise
            continue
        # The warnings about a chart would tell the requester whose record a forbidden id names.
        if _has_any(chart, record_ids) or (
            chart.is_incomplete and await _may_read_any(gate, requester, patient, record_ids)
        ):
            await keep_open(charts, requester, patient)
            opened_charts.append(chart)
    return opened_charts


async def is_forbidden_id(gate: Gate, requester: FhirRequester, resource_id: str) -> bool:
    """Return whether an id names a record that the requester may not read. This opens no chart."""
    for patient, record_ids in (await _records_by_patient(gate, requester, [resource_id])).items():
        return not await _may_read_any(gate, requester, patient, record_ids)
    return False


def _has_any(chart: OpenChart, record_ids: Sequence[bytes]) -> bool:
    resource_ids = {record_id.hex() for record_id in record_ids}
    return any(
        entry.id in resource_ids or entry.record in record_ids
        for entry in chain(chart, *chart.older.values())
    )


async def _may_read_any(
    gate: Gate, requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes]
) -> bool:
    """Predict the ledger's decision, and add the blocks in the patient's other accounts."""
    for record_id in await LedgerAccessPredictor(requester.session.rpc).readable(requester, record_ids):
        if not await gate.is_record_denied(requester, patient, record_id):
            return True
    return False


async def _records_by_patient(
    gate: Gate, requester: FhirRequester, resource_ids: Iterable[str]
) -> dict[bytes, list[bytes]]:
    matches = [_RESOURCE_ID.fullmatch(panel_id(resource_id)) for resource_id in resource_ids]
    record_ids_by_patient: dict[bytes, list[bytes]] = {}
    for record_id in dict.fromkeys(bytes.fromhex(match[1]) for match in matches if match):
        try:
            patient = await patient_of_record(requester.session, record_id)
        except Refused as refusal:
            if not is_node_error(refusal):
                raise
            raise Refused("gateway.unreachable", str(refusal)) from None
        if patient is None and gate.served_ids is not None:
            patient = await gate.served_ids.patient_of(record_id.hex())
        if patient is not None and covers_patient(requester, patient):
            record_ids_by_patient.setdefault(patient, []).append(record_id)
    return record_ids_by_patient
