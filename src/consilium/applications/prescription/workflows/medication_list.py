"""A medication list that combines all saved slips, with their status, and the medications in a patient's chart.

For a practice the list shows which prescriptions were collected, and for a pharmacy which ones it holds.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from rich.console import Group

from consilium.appkit import Answer, table, wall_ms
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.formats import chart, interactions
from consilium.applications.prescription.formats.interactions import InteractionReport
from consilium.applications.prescription.formats.slip_files import SavedSlip
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.lost_slips import LostSlip
from consilium.applications.prescription.workflows import chart_entries, status_text
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint, summary_json
from consilium.client import in_parts
from consilium.formats import terminology
from consilium.ledger.api import Refused

COLUMNS: Final = ("medicine", "status", "last day", "slip")
COLUMNS_WITH_PATIENT: Final = ("patient", "medicine", "status", "last day", "slip")
LOST_MEDICINE: Final = "unknown, because a restore has lost the slip"


class Medicine(NamedTuple):
    """One row of the medication list. `is_taken` says whether it is included in the interaction check.

    `order_ids` are the ids by which a chart can have a slip's order.
    """

    name: str
    products: Sequence[str]
    became: str
    last_day: str
    slip: str
    order_ids: frozenset[str]
    is_taken: bool
    value: dict[str, Any]


# --- sources ----------------------------------------------------------------------------------------------------------


async def accounts_of(dispensing_point: DispensingPoint, doctor: bytes | None) -> list[bytes | None]:
    """Return the accounts of the patients whose slips `of_slips` has listed."""
    return await dispensing_point.slips.accounts_of(
        stored_slip
        for _, stored_slip in await dispensing_point.slips.all_slips()
        if stored_slip.seen is not None and (doctor is None or stored_slip.seen.doctor == doctor.hex())
    )


async def of_slips(dispensing_point: DispensingPoint, doctor: bytes | None = None) -> list[Medicine]:
    """Return the current status of all saved slips, or of those that one doctor prescribed."""

    time_ms = await dispensing_point.session.tip_ms()
    chart_ids: dict[str, str] = {}

    async def refresh(local_name: str, stored_slip: SavedSlip) -> tuple[str, Seen | None]:
        if stored_slip.seen is not None and time_ms >= stored_slip.seen.until_ms + contract.RETENTION_MS:
            return local_name, _final_summary(stored_slip.seen, time_ms)  # its state can no longer change
        try:
            status = await client.look(dispensing_point.session, stored_slip.slip())
        except Refused as refusal:
            if refusal.code != contract.UNKNOWN.code:
                raise
            return local_name, None if stored_slip.seen is None else _final_summary(stored_slip.seen, time_ms)
        _, summary = await dispensing_point.save(status)
        chart_ids[local_name] = chart_entries.resource_id(status)
        return local_name, summary

    async def describe_lost(slip: LostSlip) -> tuple[str, Seen | None]:
        try:
            summary = status_text.summarise(await client.look(dispensing_point.session, slip), time_ms)
        except Refused as refusal:
            if refusal.code != contract.UNKNOWN.code:
                raise
            return slip.reference, None
        return slip.reference, msgspec.structs.replace(
            summary, medicine=LOST_MEDICINE, last_day=f"{summary.last_day} at the latest"
        )

    named_summaries = await in_parts(
        await dispensing_point.slips.all_slips(), lambda named_slip: refresh(*named_slip)
    )
    named_summaries += await in_parts(await dispensing_point.slips.lost_slips(), describe_lost)
    return [
        _of_slip(local_name, summary, chart_ids.get(local_name, ""))
        for local_name, summary in named_summaries
        if summary is not None and (doctor is None or summary.doctor == doctor.hex())
    ]


def with_chart(medicines: Sequence[Medicine], path: Path) -> list[Medicine]:
    """Add a chart's medications to the list, skipping those that already have a slip."""
    known_ids = {order_id for medicine in medicines for order_id in medicine.order_ids}
    chart_medicines = [
        Medicine(
            name=chart_medication.medicine,
            products=chart_medication.products,
            became=f"in the chart: {chart_medication.status}",
            last_day="",
            slip="",
            order_ids=chart_medication.order_ids,
            is_taken=chart_medication.is_current,
            value={
                "medicine": chart_medication.medicine,
                "products": chart_medication.products,
                "status": chart_medication.status,
            },
        )
        for chart_medication in chart.medicines(path, wall_ms())
        if known_ids.isdisjoint(chart_medication.order_ids)
    ]
    return [*medicines, *chart_medicines]


def _of_slip(local_name: str, summary: Seen, chart_id: str) -> Medicine:
    return Medicine(
        name=summary.medicine or f"slip {local_name}",
        products=summary.products,
        became=status_text.short_status(summary),
        last_day=summary.last_day,
        slip=local_name,
        order_ids=frozenset((summary.request, chart_id)),
        is_taken=summary.is_open or summary.was_given,
        value=summary_json(local_name, summary),
    )


def _final_summary(summary: Seen, time_ms: int) -> Seen:
    """Return the last known state of a slip that the ledger may have removed, marking it as expired if it is."""
    return (
        msgspec.structs.replace(summary, state="over")
        if summary.is_open and time_ms >= summary.until_ms
        else summary
    )


# --- output -----------------------------------------------------------------------------------------------------------


def check_interactions(
    medicines: Sequence[Medicine], table_file: Path, tables: terminology.Tables | None = None
) -> InteractionReport:
    """Check the medicines that the patient takes against an interaction table."""
    codes_by_name: dict[str, set[str]] = {}
    for medicine in medicines:
        if medicine.is_taken:
            codes_by_name.setdefault(medicine.name, set()).update(medicine.products)
    return interactions.read(table_file, tables).among(codes_by_name)


def answer(medicines: Sequence[Medicine], report: InteractionReport | None) -> Answer:
    """Format the medication list with the result of the interaction check, if any."""
    title = "1 medicine" if len(medicines) == 1 else f"{len(medicines)} medicines"
    rows = [(medicine.name, medicine.became, medicine.last_day, medicine.slip) for medicine in medicines]
    patients = [str(medicine.value.get("patient") or "") for medicine in medicines]
    if len(set(patients) - {""}) > 1:  # the list belongs to a practice or a pharmacy
        rows_with_patient = [(patient, *row) for patient, row in zip(patients, rows, strict=True)]
        medicines_table = table(title, COLUMNS_WITH_PATIENT, rows_with_patient)
    else:
        medicines_table = table(title, COLUMNS, rows)
    json_value: dict[str, Any] = {"medicines": [medicine.value for medicine in medicines]}
    if report is None:
        return Answer(json_value, medicines_table)
    json_value["interactions"] = [interaction._asdict() for interaction in report.found]
    json_value["not_in_table"] = list(report.unknown)
    return Answer(json_value, Group(medicines_table, _format_interactions(report)))


def _format_interactions(report: InteractionReport) -> str:
    lines = [
        f"{interaction.severity}: {interaction.first} and {interaction.second}. {interaction.sentence}"
        for interaction in report.found
    ]
    lines = lines or ["The table lists no interactions between these medicines."]
    if report.unknown:
        lines.append(
            f"Not checked, because the table does not include all their ingredients: {', '.join(report.unknown)}."
        )
    return "\n".join(lines)


# --- clean-up ---------------------------------------------------------------------------------------------------------


async def clear(dispensing_point: DispensingPoint) -> Answer:
    """Remove slips that expired at least 30 days ago from the ledger. Their final state stays saved."""
    time_ms = await dispensing_point.session.tip_ms()
    expired_slips = []
    for _, stored_slip in await dispensing_point.slips.all_slips():
        if stored_slip.seen is not None and time_ms >= stored_slip.seen.until_ms + contract.RETENTION_MS:
            try:
                status = await client.look(dispensing_point.session, stored_slip.slip())
            except Refused as refusal:
                if refusal.code != contract.UNKNOWN.code:
                    raise
                continue
            if time_ms >= status.state.until_ms + contract.RETENTION_MS:
                expired_slips.append(status)
    for start in range(0, len(expired_slips), contract.CLEARED_MAX):
        await client.clear(dispensing_point.session, expired_slips[start : start + contract.CLEARED_MAX])
    message = (
        f"{len(expired_slips)} removed from the ledger"
        if expired_slips
        else "no saved slip expired at least 30 days ago"
    )
    return Answer({"cleared": len(expired_slips)}, message)
