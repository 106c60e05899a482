"""The JSON of the inbox's items."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Literal, get_args

import msgspec

from consilium.appkit.task_feed import PendingWork
from consilium.database.inbox import Item, Part, position_of
from consilium.formats.results.flags import is_abnormal
from consilium.formats.results.ranking import Level, level_of

Rank = Literal["critical", "abnormal", "todo", "normal"]
RANKS: Final[tuple[Rank, ...]] = get_args(Rank)


class EarlierValue(msgspec.Struct, frozen=True):
    """The value of the same test in the clinician's previous notice. The chart may have a later one."""

    value: str
    flag: str
    time_ms: int


class PartView(msgspec.Struct, frozen=True):
    """One record of an item. `record` is the ledger id of its newest known version.

    `is_critical` stays set after a correction, whereas `level` ranks the present value.
    """

    title: str
    record: str
    type: str
    value: str
    flag: str
    time_ms: int
    end_ms: int
    is_critical: bool
    change: str
    level: Level = "unflagged"
    is_late: bool = False
    previous_value: str = ""
    previous_flag: str = ""
    needs_reading: bool = False
    is_heading: bool = False
    """In a ranked list, whether the record is a report that only names the panel of the item's values."""
    earlier: EarlierValue | None = None


class Member(msgspec.Struct, frozen=True):
    """A stored item, and the version of it that a ranked item shows."""

    id: str
    version: int


class NamedParty(msgspec.Struct, frozen=True):
    """A patient, a staff member, a team or an institution. The name is empty if it is unknown."""

    id: str
    name: str


class ItemView(msgspec.Struct, frozen=True, kw_only=True):
    """An item as one reader may see it. An item with an `application` is closed on that application's page."""

    id: str
    kind: str
    patient: NamedParty
    parts: list[PartView]
    is_critical: bool
    is_responsible: bool
    changed_ms: int
    version: int = 0
    source: NamedParty | None = None
    clinician: NamedParty | None = None
    team: NamedParty | None = None
    acknowledged_by: NamedParty | None = None
    acknowledged_ms: int | None = None
    application: str = ""
    link: str = ""
    death: str | None = None
    order: str = ""
    """The title of the order that the item answers, such as a panel's name."""
    review_item: int = 0
    """The review item that holds the results, if they are in no chart."""
    birth_date: str = ""
    chart: str = ""
    """The account under which the institution knows the patient, if `patient` is a linked or merged one."""
    rank: Rank | None = None
    """Only a ranked list sets the rank, the stored items that an item joins, and the names of its panels."""
    members: list[Member] = []
    panels: list[str] = []


def item_view(
    item_id: bytes, item: Item, parts: Sequence[Part], names: Mapping[bytes, str], team_name: str
) -> ItemView:
    """Describe an item with the parts that the reader may see. `names` has those of staff and institutions."""

    def named(ledger_id: bytes) -> NamedParty | None:
        return NamedParty(ledger_id.hex(), names.get(ledger_id, "")) if ledger_id else None

    is_corrected = item.kind == "result" and any(part.change == "corrected" for part in parts)
    link = "" if any(part.lacks_content for part in parts) else item.link
    return ItemView(
        id=item_id.hex(),
        kind="corrected-result" if is_corrected else item.kind,
        patient=NamedParty("" if item.review_item else item.patient.hex(), item.patient_name),
        parts=[
            PartView(
                part.title,
                part.record.hex(),
                part.resource_type,
                part.value,
                part.flag,
                part.time_ms,
                part.end_ms,
                part.is_critical,
                part.change,
                "unclear" if part.is_unclear else level_of(part.flag),
                part.is_late,
                part.previous.value if part.previous else "",
                part.previous.flag if part.previous else "",
                part.needs_reading,
            )
            for part in sorted(parts, key=_urgency)
        ],
        is_critical=any(part.is_critical for part in parts),
        is_responsible=item.is_responsible,
        changed_ms=item.changed_ms,
        version=item.version,
        source=named(item.source),
        clinician=named(item.clinician),
        team=NamedParty(item.team, team_name) if item.is_with_team or not item.clinician else None,
        acknowledged_by=named(item.acknowledgement.person) if item.acknowledgement else None,
        acknowledged_ms=item.acknowledgement.time_ms if item.acknowledgement else None,
        link=f"#/queue/{item.review_item}" if item.review_item else link,
        review_item=item.review_item,
    )


def _urgency(part: Part) -> tuple[int, ...]:
    """Sort critical parts first, and then unclear, abnormal, changed, unflagged and normal ones."""
    return (
        not part.is_critical,
        not part.is_unclear,
        not is_abnormal(part.flag),
        not part.change,
        bool(part.flag),
        -part.time_ms,
    )


def work_view(application: str, kind: str, work: PendingWork) -> ItemView:
    """Describe an application's task or message."""
    return ItemView(
        id=f"{application}-{work.id}",
        kind=kind,
        patient=NamedParty(work.patient.hex(), ""),
        parts=[PartView(work.title, "", "", "", "", work.time_ms, 0, work.is_critical, "")],
        is_critical=work.is_critical,
        is_responsible=True,
        changed_ms=work.time_ms,
        application=application,
        link=work.link,
    )


def position_of_view(view: ItemView) -> int:
    """Return the place of an application's item among the stored ones."""
    return position_of(view.changed_ms, is_critical=view.is_critical)
