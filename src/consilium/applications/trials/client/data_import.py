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
    called = {what.casefold(): what for _, what in book.standing}
    told = [_named(one, called) for one in odm.in_time_order(items)]
    left = Counter((one.subject, one.what) for one in told)
    trails: dict[tuple[bytes, str], deque[Entry]] = defaultdict(deque)
    for entry in book.entries:
        trails[entry.participant, entry.what].append(entry)
    found: list[ImportResult] = []
    recent = data_entry.ParticipantCache()
    for item in told:
        left[item.subject, item.what] -= 1
        who = _whose(book, item)
        is_last = not left[item.subject, item.what]
        if who is not None and _was_taken(trails[who, item.what], item, is_last=is_last):
            found.append(ImportResult(item))
            continue
        for one in _parts(book, who, item):
            try:
                found.append(ImportResult(one, await _take(session, book, one, recent)))
            except Refused as refusal:
                if not refusal.code.startswith("trials."):
                    raise
                found.append(ImportResult(one, refusal=refusal))
    return found


def _named(item: Item, called: dict[str, str]) -> Item:
    """Return an item under the name that the log already has for it."""
    if item.former_name and item.former_name.casefold() in called:
        return replace(item, what=item.former_name)
    return item if item.study else replace(item, what=called.setdefault(item.what.casefold(), item.what))


async def _take(
    session: Session, book: SiteLog, item: Item, recent: data_entry.ParticipantCache
) -> Entry | None:
    """Import one value. Raises `trials.unknown`, or the errors of `data_entry.enter` and `data_entry.correct`."""
    who = _whose(book, item)
    if who is None:
        raise UNKNOWN(f"subject {item.subject!r} is not a participant in {book.path}")
    before, value = book.standing.get((who, item.what)), _value(item)
    if _is_stored_as(item, "" if before is None else before.value):
        return None
    if before is None:
        reason = item.reason if item.change == "Update" else ""
        return await data_entry.enter(
            session, book, who, item.what, value, by=_by(item), reason=reason, recent=recent
        )
    at_ms, current_ms = odm.time_ms(item.at), _changed_ms(before)
    if at_ms is not None and current_ms is not None and at_ms < current_ms:
        if any(
            (one.participant, one.what) == (who, item.what) and _is_stored_as(item, one.value)
            for one in book.entries
        ):
            return None
        raise OLDER_RECORD(
            f"it is of {item.at}, and entry {before.number} is of {dates.format_instant(current_ms)}"
        )
    return await data_entry.correct(
        session, book, before.number, value, by=_by(item), reason=item.reason, recent=recent
    )


def _changed_ms(entry: Entry) -> int | None:
    """Return when a value was set: the time of its audit record, or else of its correction here.

    A first entry without an audit record may have been copied long after it was made, so its time is unknown.
    """
    _, separator, stamp = entry.by.rpartition(", ")
    stated_ms = odm.time_ms(stamp) if separator and "-" in stamp else None
    return entry.at_ms if stated_ms is None and entry.of is not None else stated_ms


def _whose(book: SiteLog, item: Item) -> bytes | None:
    person = book.person(item.subject)
    with suppress(ValueError):
        person = person or book.people.get(bytes.fromhex(item.subject))
    return None if person is None else person.participant


def _was_taken(trail: deque[Entry], item: Item, *, is_last: bool) -> bool:
    """Return whether a value is already in the item's `trail`, and consume the trail up to it.

    A file with an audit trail repeats values that have since been corrected, and they must not be restored. The
    file's final value for an item is recognised only by its timestamp.
    """
    for place, entry in enumerate(trail):
        is_same = bool(item.at) and entry.by == _by(item)
        if _is_stored_as(item, entry.value) and (
            is_same or (not is_last and item.reason in ("", entry.reason))
        ):
            for _ in range(place + 1):
                trail.popleft()
            return True
    return False


def _parts(book: SiteLog, who: bytes | None, item: Item) -> Iterator[Item]:
    """Expand the removal of a subject, event, form or group into a removal of each of its values."""
    if not item.is_whole or who is None:
        yield item
        return
    within = f"{item.what}/" if item.what else ""
    inside = [one for one in book.entries if one.participant == who and one.what.startswith(within)]
    if item.at and any(not one.value and one.by == _by(item) for one in inside):
        return  # this removal was imported before, and the current values were entered later
    for what in dict.fromkeys(one.what for one in inside if one.what != OWN_CONSENT):
        yield replace(item, what=what, is_whole=False)


def _value(item: Item) -> str:
    return "" if item.change == "Remove" else item.text


def _is_stored_as(item: Item, stored: str) -> bool:
    """Return whether a stored value is the item's. Earlier releases stored values without their units."""
    return stored == _value(item) or (item.change != "Remove" and stored == item.value)


def _by(item: Item) -> str:
    return f"{item.by or 'another system'}{f', {item.at}' if item.at else ''}"
