"""One list of medicines: of all slips that are kept, and of the patient's chart, with what became of each.

For a practice the same list says what was fetched of what it prescribed, for a pharmacy what it is at work on.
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
from consilium.applications.prescription.formats.interactions import Checked
from consilium.applications.prescription.workflows import status_text
from consilium.applications.prescription.workflows.dispensing_point import Counter, value
from consilium.applications.prescription.workflows.slip_store import Kept
from consilium.applications.prescription.workflows.status_text import Seen
from consilium.client import in_parts
from consilium.ledger.api import Refused

COLUMNS: Final = ("medicine", "what became of it", "last day", "slip")
OF_SEVERAL: Final = ("patient", "medicine", "what became of it", "last day", "slip")


class Medicine(NamedTuple):
    """A line of the list. `is_taken` says whether it counts where medicines are compared."""

    name: str
    products: Sequence[str]
    became: str
    last_day: str
    slip: str
    request: str
    is_taken: bool
    value: dict[str, Any]


# --- where they come from -------------------------------------------------------------------------------------------


async def of_slips(here: Counter, doctor: bytes | None = None) -> list[Medicine]:
    """Those of all slips that are kept, or that one doctor prescribed, as they are now."""

    time_ms = await here.session.tip_ms()

    async def look(called: str, kept: Kept) -> tuple[str, Seen | None]:
        if kept.seen is not None and time_ms >= kept.seen.until_ms + contract.KEPT_MS:
            return called, _ended(kept.seen, time_ms)  # nothing happens to it any more
        try:
            found = await client.look(here.session, kept.slip())
        except Refused as refusal:
            if refusal.code != contract.UNKNOWN.code:
                raise
            return called, None if kept.seen is None else _ended(kept.seen, time_ms)
        seen = await here.seen(found)
        here.folder.keep(found.slip, seen)
        return called, seen

    looked = await in_parts(here.folder.each(), lambda one: look(*one))
    return [
        _of_slip(called, seen)
        for called, seen in looked
        if seen is not None and (doctor is None or seen.doctor == doctor.hex())
    ]


def with_chart(found: Sequence[Medicine], path: Path) -> list[Medicine]:
    """The list, and what a chart has beside it. A prescription that has a slip stands in it once."""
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
        became=status_text.became(seen),
        last_day=seen.last_day,
        slip=called,
        request=seen.request,
        is_taken=seen.is_open or seen.was_given,
        value=value(called, seen),
    )


def _ended(seen: Seen, time_ms: int) -> Seen:
    """What is known of a slip that the ledger has forgotten: it does that thirty days after the end."""
    return msgspec.structs.replace(seen, state="over") if seen.is_open and time_ms >= seen.until_ms else seen


# --- what they say --------------------------------------------------------------------------------------------------


def checked(found: Sequence[Medicine], table_file: Path) -> Checked:
    """Which of those that the patient takes do not go together, by a table."""
    taken: dict[str, set[str]] = {}
    for one in found:
        if one.is_taken:
            taken.setdefault(one.name, set()).update(one.products)
    return interactions.read(table_file).among(taken)


def answer(found: Sequence[Medicine], said: Checked | None) -> Answer:
    """The list, with what a table of interactions said."""
    title = "1 medicine" if len(found) == 1 else f"{len(found)} medicines"
    rows = [(one.name, one.became, one.last_day, one.slip) for one in found]
    patients = [str(one.value.get("patient") or "") for one in found]
    if len(set(patients) - {""}) > 1:  # it is a practice's, or a pharmacy's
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


def _said(said: Checked) -> str:
    lines = [f"{one.severity}: {one.first} and {one.second}. {one.sentence}" for one in said.found]
    lines = lines or ["This table knows of none that do not go together."]
    if said.unknown:
        lines.append(f"It says nothing at all about {', '.join(said.unknown)}.")
    return "\n".join(lines)


# --- what is over ---------------------------------------------------------------------------------------------------


async def clear(here: Counter) -> Answer:
    """Remove from the ledger what ended thirty days ago. The folder still knows what became of it."""
    time_ms = await here.session.tip_ms()
    ended = []
    for _, kept in here.folder.each():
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
    told = (
        f"{len(ended)} gone from the ledger" if ended else "no slip that is kept here ended thirty days ago"
    )
    return Answer({"cleared": len(ended)}, told)
