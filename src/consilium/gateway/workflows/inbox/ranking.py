"""Rank the inbox's items by danger, and join the results of one blood draw.

For example, a doctor orders a troponin and nine other tests. The store has an item for each order, so that each can be
escalated and hidden separately. The ranked list shows them as one item, which begins with the high troponin.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import datetime, time
from typing import Final

from msgspec.structs import replace

from consilium.database import DatabaseTransaction, inbox
from consilium.formats import strict
from consilium.formats.clinical.records import fold
from consilium.formats.results.ranking import LEVELS
from consilium.gateway.workflows.inbox.views import RANKS, EarlierValue, ItemView, Member, PartView, Rank

DRAW_SPREAD_MS: Final = 30 * 60_000
"""A laboratory may give the tests of one sample slightly different times."""
_RESULT_KINDS: Final = ("result", "corrected-result")
_TIME_BITS: Final = 44
_PRIORITIES: Final = 4


def ranked(views: Iterable[ItemView]) -> list[ItemView]:
    """Return the items with their ranks, and with one item for each blood draw."""
    groups: list[list[ItemView]] = []
    draws: dict[tuple[object, ...], tuple[int, list[ItemView]]] = {}
    for view in sorted(views, key=lambda view: (min(part.time_ms for part in view.parts), view.id)):
        times_ms = [part.time_ms for part in view.parts]
        if view.kind not in _RESULT_KINDS or not min(times_ms) or not view.patient.id:
            groups.append([view])
            continue
        # An acknowledgement must not close a colleague's item together with the reader's own.
        key = (view.patient.id, view.source, view.clinician)
        if key in draws and max(times_ms) - draws[key][0] <= DRAW_SPREAD_MS:
            draws[key][1].append(view)
        else:
            groups.append([view])
            if max(times_ms) - min(times_ms) <= DRAW_SPREAD_MS:
                draws[key] = (min(times_ms), groups[-1])
    return [_joined(group) for group in groups]


def _joined(views: Sequence[ItemView]) -> ItemView:
    parts = list(dict.fromkeys(part for view in views for part in view.parts))
    sample_times_ms = {part.time_ms for part in parts if part.type == "Observation"}
    parts = [replace(part, is_heading=_is_heading(part, sample_times_ms)) for part in parts]
    parts.sort(key=lambda part: (not part.is_critical, part.is_heading, _part_position(part)))
    largest_first = sorted(views, key=lambda view: (-len(view.parts), min(map(_part_position, view.parts))))
    orders = [view.order for view in largest_first]
    is_corrected = any(view.kind == "corrected-result" for view in views)
    view = replace(
        views[0],
        kind="corrected-result" if is_corrected else views[0].kind,
        parts=parts,
        is_critical=any(view.is_critical for view in views),
        is_responsible=any(view.is_responsible for view in views),
        changed_ms=min(view.changed_ms for view in views),
        members=[Member(view.id, view.version) for view in views if not view.application],
        panels=[*dict.fromkeys(filter(None, (*orders, *(part.title for part in parts if part.is_heading))))],
    )
    return replace(view, rank=_rank_of(view))


def _part_position(part: PartView) -> int:
    """Sort a changed result among the abnormal ones, even if its new value is normal."""
    return min(LEVELS.index(part.level), LEVELS.index("abnormal" if part.change else "normal"))


def _is_heading(part: PartView, sample_times_ms: Collection[int]) -> bool:
    """Return whether a report only names a panel. A date without a time cannot tie it to the item's values."""
    if part.type != "DiagnosticReport" or part.value or part.flag or part.change or part.is_critical:
        return False
    if part.needs_reading or part.time_ms not in sample_times_ms or not 0 < part.time_ms < 1 << _TIME_BITS:
        return False
    return datetime.fromtimestamp(part.time_ms / 1000, strict.date_zone()).time() != time()


def _rank_of(view: ItemView) -> Rank:
    if view.is_critical:
        return "critical"
    if view.kind not in _RESULT_KINDS and not view.review_item:
        return "todo"
    is_normal = all(
        part.is_heading or (part.level == "normal" and not (part.change or part.needs_reading))
        for part in view.parts
    )
    return "normal" if is_normal else "abnormal"


def earlier_notices(transaction: DatabaseTransaction, views: Iterable[ItemView]) -> dict[str, inbox.Item]:
    """Return the test's previous notice for each abnormal value's record, as an item with only that part. This blocks.

    Only general records in the same clinician's items count, so the order reveals nothing that was hidden from them.
    """
    notices, items_by_patient = dict[str, inbox.Item](), dict[str, list[inbox.Item]]()
    for view in views:
        if not (_findings(view) and view.patient.id and view.clinician):
            continue
        if view.patient.id not in items_by_patient:
            items_by_patient[view.patient.id] = inbox.of_patient(transaction, bytes.fromhex(view.patient.id))
        known_parts = [
            (part, item)
            for item in items_by_patient[view.patient.id]
            if item.clinician.hex() == view.clinician.id and not item.review_item
            for part in item.parts
            if part.value and not part.is_sensitive and part.change in ("", "corrected")
        ]
        for finding in _findings(view):
            earlier_parts = [
                (part, item)
                for part, item in known_parts
                if part.title == finding.title and 0 < part.time_ms < finding.time_ms
            ]
            if earlier_parts:
                part, item = max(earlier_parts, key=lambda pair: pair[0].time_ms)
                notices[finding.record] = replace(item, parts=(part,))
    return notices


def _findings(view: ItemView) -> list[PartView]:
    return [part for part in view.parts if part.level in ("critical", "abnormal")]


def is_newly_abnormal(view: ItemView, notices: Mapping[str, inbox.Item]) -> bool:
    """Return whether an item has an abnormal value whose test's previous notice did not have the same flag."""
    return any(
        part.record not in notices or notices[part.record].parts[0].flag != part.flag
        for part in _findings(view)
    )


def with_earlier_values(view: ItemView, earlier_parts: Mapping[str, inbox.Part]) -> ItemView:
    """Add the earlier values, which are given by the record of the value that has followed each."""
    parts = [
        replace(part, earlier=EarlierValue(earlier.value, earlier.flag, earlier.time_ms))
        if (earlier := earlier_parts.get(part.record))
        else part
        for part in view.parts
    ]
    return replace(view, parts=parts)


def sort_key(view: ItemView, *, is_newly_abnormal: bool) -> tuple[int, bytes]:
    """Return a ranked item's place, in which the lowest comes first.

    A rank begins with the results that could be critical. Corrected, newly abnormal and other items follow, and each
    of these groups begins with the item that has waited longest.
    """
    could_be_critical = not view.is_critical and any(part.level == "unclear" for part in view.parts)
    is_corrected = any(part.change for part in view.parts)
    priority = (could_be_critical, is_corrected, is_newly_abnormal, True).index(True)
    group = RANKS.index(view.rank or "todo") * _PRIORITIES + priority
    tiebreak = hashlib.sha256(view.id.encode()).digest()[: inbox.ID_BYTES]
    return (group << _TIME_BITS) + view.changed_ms, tiebreak


def count_by_rank(views: Sequence[ItemView]) -> dict[Rank, int]:
    """Return the number of items in each rank."""
    return {rank: sum(view.rank == rank for view in views) for rank in RANKS}


def matches(view: ItemView, search: str) -> bool:
    """Return whether each word of a search occurs in an item's patient, sender, panels, tests or values."""
    texts = [view.patient.name, view.source.name if view.source else "", *view.panels]
    content = fold(" ".join([*texts, *(f"{part.title} {part.value}" for part in view.parts)]))
    return all(word in content for word in fold(search).split())
