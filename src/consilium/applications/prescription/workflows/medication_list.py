"""A medication list that combines all saved slips, with their status, and the medications in a patient's chart.

For a practice the list shows which prescriptions were collected, and for a pharmacy which ones it holds.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from rich.console import Group

from consilium.appkit import Answer, table
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.formats import chart, interactions
from consilium.applications.prescription.formats.interactions import InteractionReport
from consilium.applications.prescription.formats.slip_files import Kept
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.workflows import status_text
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint, value
from consilium.client import in_parts
from consilium.ledger.api import Refused

COLUMNS: Final = ("medicine", "status", "last day", "slip")
OF_SEVERAL: Final = ("patient", "medicine", "status", "last day", "slip")


class Medicine(NamedTuple):
    """One row of the medication list. `is_taken` says whether it is included in the interaction check."""

    name: str
    products: Sequence[str]
    became: str
    last_day: str
    slip: str
    request: str
    is_taken: bool
    value: dict[str, Any]


# --- sources ----------------------------------------------------------------------------------------------------------


async def of_slips(here: DispensingPoint, doctor: bytes | None = None) -> list[Medicine]:
    """Return the current status of all saved slips, or of those that one doctor prescribed."""

    time_ms = await here.session.tip_ms()

    async def look(called: str, kept: Kept) -> tuple[str, Seen | None]:
        if kept.seen is not None and time_ms >= kept.seen.until_ms + contract.KEPT_MS:
            return called, _ended(kept.seen, time_ms)  # its state can no longer change
        try:
            found = await client.look(here.session, kept.slip())
        except Refused as refusal:
            if refusal.code != contract.UNKNOWN.code:
                raise
            return called, None if kept.seen is None else _ended(kept.seen, time_ms)
        _, seen = await here.save(found)
        return called, seen

    looked = await in_parts(await here.slips.each(), lambda one: look(*one))
    return [
        _of_slip(called, seen)
        for called, seen in looked
        if seen is not None and (doctor is None or seen.doctor == doctor.hex())
    ]


def with_chart(found: Sequence[Medicine], path: Path) -> list[Medicine]:
    """Add a chart's medications to the list, skipping those that already have a slip."""
    known = {one.request for one in found if one.request}
    charted = [
        Medicine(
            name=one.medicine,
            products=one.products,
            became=f"in the chart: {one.status}",
            last_day="",
            slip="",
            request=one.request,
            is_taken=one.status not in chart.ENDED,
            value={"medicine": one.medicine, "products": one.products, "status": one.status},
        )
        for one in chart.medicines(path)
        if one.request not in known
    ]
    return [*found, *charted]


def _of_slip(called: str, seen: Seen) -> Medicine:
    return Medicine(
        name=seen.medicine or f"slip {called}",
        products=seen.products,
        became=status_text.short_status(seen),
        last_day=seen.last_day,
        slip=called,
        request=seen.request,
        is_taken=seen.is_open or seen.was_given,
        value=value(called, seen),
    )


def _ended(seen: Seen, time_ms: int) -> Seen:
    """Return the last known state of a slip that the ledger may have removed, marking it as expired if it is."""
    return msgspec.structs.replace(seen, state="over") if seen.is_open and time_ms >= seen.until_ms else seen


# --- output -----------------------------------------------------------------------------------------------------------


def checked(found: Sequence[Medicine], table_file: Path) -> InteractionReport:
    """Check the medicines that the patient takes against an interaction table."""
    taken: dict[str, set[str]] = {}
    for one in found:
        if one.is_taken:
            taken.setdefault(one.name, set()).update(one.products)
    return interactions.read(table_file).among(taken)


def answer(found: Sequence[Medicine], said: InteractionReport | None) -> Answer:
    """Format the medication list with the result of the interaction check, if any."""
    title = "1 medicine" if len(found) == 1 else f"{len(found)} medicines"
    rows = [(one.name, one.became, one.last_day, one.slip) for one in found]
    patients = [str(one.value.get("patient") or "") for one in found]
    if len(set(patients) - {""}) > 1:  # the list belongs to a practice or a pharmacy
        named = [(patient, *row) for patient, row in zip(patients, rows, strict=True)]
        shown = table(title, OF_SEVERAL, named)
    else:
        shown = table(title, COLUMNS, rows)
    told: dict[str, Any] = {"medicines": [one.value for one in found]}
    if said is None:
        return Answer(told, shown)
    told["interactions"] = [one._asdict() for one in said.found]
    told["not_in_table"] = list(said.unknown)
    return Answer(told, Group(shown, _said(said)))


def _said(said: InteractionReport) -> str:
    lines = [f"{one.severity}: {one.first} and {one.second}. {one.sentence}" for one in said.found]
    lines = lines or ["The table lists no interactions between these medicines."]
    if said.unknown:
        lines.append(f"Not checked, because the table does not include them: {', '.join(said.unknown)}.")
    return "\n".join(lines)


# --- clean-up ---------------------------------------------------------------------------------------------------------


async def clear(here: DispensingPoint) -> Answer:
    """Remove slips that expired at least 30 days ago from the ledger. Their final state stays saved."""
    time_ms = await here.session.tip_ms()
    ended = []
    for _, kept in await here.slips.each():
        if kept.seen is not None and time_ms >= kept.seen.until_ms + contract.KEPT_MS:
            try:
                found = await client.look(here.session, kept.slip())
            except Refused as refusal:
                if refusal.code != contract.UNKNOWN.code:
                    raise
                continue
            if time_ms >= found.state.until_ms + contract.KEPT_MS:
                ended.append(found)
    for start in range(0, len(ended), contract.CLEARED_MAX):
        await client.clear(here.session, ended[start : start + contract.CLEARED_MAX])
    told = f"{len(ended)} removed from the ledger" if ended else "no saved slip expired at least 30 days ago"
    return Answer({"cleared": len(ended)}, told)
