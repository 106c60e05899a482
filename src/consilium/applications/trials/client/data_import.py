"""Import another system's data into a site's log. New values are added, and changed ones become corrections.

Importing the same file again changes nothing. A rejected value is reported and does not stop the others. Audit
records apply in the order of their timestamps, and an older one never replaces a newer value.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace

from consilium.applications.trials.client import data_entry
from consilium.applications.trials.contract.trial import UNKNOWN
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.errors import OLDER_RECORD
from consilium.applications.trials.formats import odm
from consilium.applications.trials.formats.odm import Item
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.private_data import Entry
from consilium.client import Session
from consilium.formats import dates
from consilium.ledger.api import Refused


@dataclass(frozen=True, slots=True)
class ImportResult:
    """The result of importing one value. `entry` is None if it was already recorded or was rejected."""

    item: Item
    entry: Entry | None = None
    refusal: Refused | None = None


async def take(session: Session, book: SiteLog, items: Iterable[Item]) -> list[ImportResult]:
    """Import values, matching each subject to a participant in the site's log by name or id."""
    # Match spreadsheet names case-insensitively, or `Pain` could differ from `pain` without needing a reason.
    names_by_folded = {item_name.casefold(): item_name for _, item_name in book.current_entries}
    ordered_items = [_with_stored_name(item, names_by_folded) for item in odm.in_time_order(items)]
    remaining_counts = Counter((item.subject, item.what) for item in ordered_items)
    trails: dict[tuple[bytes, str], deque[Entry]] = defaultdict(deque)
    for entry in book.entries:
        trails[entry.participant, entry.what].append(entry)
    results: list[ImportResult] = []
    cache = data_entry.ParticipantCache()
    for item in ordered_items:
        remaining_counts[item.subject, item.what] -= 1
        participant_id = _participant_id(book, item)
        is_last = not remaining_counts[item.subject, item.what]
        if participant_id is not None and _was_imported(
            trails[participant_id, item.what], item, is_last=is_last
        ):
            results.append(ImportResult(item))
            continue
        for part in _parts(book, participant_id, item):
            try:
                results.append(ImportResult(part, await _import_item(session, book, part, cache)))
            except Refused as refusal:
                if not refusal.code.startswith("trials."):
                    raise
                results.append(ImportResult(part, refusal=refusal))
    return results


def _with_stored_name(item: Item, names_by_folded: dict[str, str]) -> Item:
    """Return an imported value under the name that the site's log already uses for it, which may differ in case or come
    from an earlier release.
    """
    if item.former_name and item.former_name.casefold() in names_by_folded:
        return replace(item, what=item.former_name)
    return (
        item
        if item.study
        else replace(item, what=names_by_folded.setdefault(item.what.casefold(), item.what))
    )


async def _import_item(
    session: Session, site_log: SiteLog, item: Item, cache: data_entry.ParticipantCache
) -> Entry | None:
    """Import one value. Raises `trials.unknown`, or the errors of `data_entry.enter` and `data_entry.correct`."""
    participant_id = _participant_id(site_log, item)
    if participant_id is None:
        raise UNKNOWN(f"subject {item.subject!r} is not a participant in {site_log.path}")
    current_entry, value = site_log.current_entries.get((participant_id, item.what)), _value(item)
    if _is_stored_as(item, "" if current_entry is None else current_entry.value):
        return None
    if current_entry is None:
        reason = item.reason if item.change == "Update" else ""
        return await data_entry.enter(
            session, site_log, participant_id, item.what, value, by=_author(item), reason=reason, recent=cache
        )
    at_ms, current_ms = odm.time_ms(item.at), _changed_ms(current_entry)
    if at_ms is not None and current_ms is not None and at_ms < current_ms:
        if any(
            (entry.participant, entry.what) == (participant_id, item.what)
            and _is_stored_as(item, entry.value)
            for entry in site_log.entries
        ):
            return None
        raise OLDER_RECORD(
            f"the record is dated {item.at}, "
            f"but entry {current_entry.number} is dated {dates.format_instant(current_ms)}"
        )
    return await data_entry.correct(
        session, site_log, current_entry.number, value, by=_author(item), reason=item.reason, recent=cache
    )


def _changed_ms(entry: Entry) -> int | None:
    """Return when a value was set: the time of its audit record, or else of its correction here.

    A first entry without an audit record may have been copied long after it was made, so its time is unknown.
    """
    _, separator, timestamp_text = entry.by.rpartition(", ")
    stated_ms = odm.time_ms(timestamp_text) if separator and "-" in timestamp_text else None
    return entry.at_ms if stated_ms is None and entry.of is not None else stated_ms


def _participant_id(site_log: SiteLog, item: Item) -> bytes | None:
    person = site_log.person(item.subject)
    with suppress(ValueError):
        person = person or site_log.people.get(bytes.fromhex(item.subject))
    return None if person is None else person.participant


def _was_imported(trail: deque[Entry], item: Item, *, is_last: bool) -> bool:
    """Return whether an imported value matches an entry in the item's stored history (`trail`). If so, remove that
    entry and all earlier ones from `trail`.

    A file with an audit trail repeats values that have since been corrected, and they must not be restored. The
    file's final value for an item is recognised only by its timestamp.
    """
    for index, entry in enumerate(trail):
        is_same = bool(item.at) and entry.by == _author(item)
        if _is_stored_as(item, entry.value) and (
            is_same or (not is_last and item.reason in ("", entry.reason))
        ):
            for _ in range(index + 1):
                trail.popleft()
            return True
    return False


def _parts(site_log: SiteLog, participant_id: bytes | None, item: Item) -> Iterator[Item]:
    """Expand the removal of a subject, event, form or group into a removal of each of its values."""
    if not item.is_whole or participant_id is None:
        yield item
        return
    name_prefix = f"{item.what}/" if item.what else ""
    affected_entries = [
        entry
        for entry in site_log.entries
        if entry.participant == participant_id and entry.what.startswith(name_prefix)
    ]
    if item.at and any(not entry.value and entry.by == _author(item) for entry in affected_entries):
        return  # this removal was imported before, and the current values were entered later
    for item_name in dict.fromkeys(entry.what for entry in affected_entries if entry.what != OWN_CONSENT):
        yield replace(item, what=item_name, is_whole=False)


def _value(item: Item) -> str:
    return "" if item.change == "Remove" else item.text


def _is_stored_as(item: Item, stored_value: str) -> bool:
    """Return whether a stored value is the item's. Earlier releases stored values without their units."""
    return stored_value == _value(item) or (item.change != "Remove" and stored_value == item.value)


def _author(item: Item) -> str:
    return f"{item.by or 'another system'}{f', {item.at}' if item.at else ''}"
