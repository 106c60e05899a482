"""The audit trail of a site's data: every value, who entered it and when, and why it was corrected.

A site's entries for a trial are numbered consecutively and never changed. A correction is a new entry that refers
to the earlier one and gives a reason. Readers of the data verify the same rules again.

Source: 21 CFR 11.10(e), and 11.70 for signatures.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.applications.trials.errors import BROKEN_TRAIL, NO_REASON
from consilium.applications.trials.model.private_data import Entry, require_text
from consilium.ledger.api import SigningKey, Tag, codec, merkle_root, verify

OWN_CONSENT = "own consent"
"""The name of the entry that records that a participant who has come of age has consented in person."""


_SIGNED: Final = Tag("consilium/trials/entry/1")


def signed(entry: Entry, key: SigningKey) -> Entry:
    """Return an entry with its author's signature over all its fields."""
    require_texts(entry)
    unsigned_entry = msgspec.structs.replace(entry, key=key.public, signature=None)
    return msgspec.structs.replace(
        unsigned_entry, signature=key.sign(_SIGNED.digest(codec.encode(unsigned_entry)))
    )


def require_texts(entry: Entry) -> None:
    """Raise `trials.bad_text` unless the entry's texts are within the limits for decoding it later."""
    require_text("the value's name", entry.what)
    require_text("the value", entry.value, may_be_empty=True)
    require_text("the reason", entry.reason, may_be_empty=True)
    require_text("the name of the person who enters it", entry.by)


def root(entries: Sequence[Entry]) -> bytes:
    """Return the 32-byte Merkle root of a batch, which the ledger stores."""
    return merkle_root([codec.encode(entry) for entry in entries])


def require_next(earlier_entries: Sequence[Entry], entry: Entry) -> None:
    """Check that an entry is a valid successor of `earlier_entries`, and verify its signature if it has one.

    Raises:
        Refused: `trials.no_reason` or `trials.broken_trail`.
    """
    if entry.number != len(earlier_entries) + 1:
        raise BROKEN_TRAIL(f"entry {entry.number} follows entry {len(earlier_entries)}")
    if entry.key is not None or entry.signature is not None:
        digest = _SIGNED.digest(codec.encode(msgspec.structs.replace(entry, signature=None)))
        if not verify(entry.key or b"", digest, entry.signature or b""):
            raise BROKEN_TRAIL(f"entry {entry.number} has an invalid signature")
    if entry.of is None:
        return
    if not entry.reason.strip():
        raise NO_REASON(f"a correction of entry {entry.of}")
    corrected_entry = earlier_entries[entry.of - 1] if 0 < entry.of <= len(earlier_entries) else None
    if corrected_entry is None or (corrected_entry.participant, corrected_entry.what) != (
        entry.participant,
        entry.what,
    ):
        raise BROKEN_TRAIL(
            f"entry {entry.number} corrects {entry.of}, which is not an earlier entry for the same item"
        )


def first_of(entries: Sequence[Entry], entry: Entry) -> Entry:
    """Follow an entry's corrections back to the original entry."""
    while entry.of is not None:
        entry = entries[entry.of - 1]
    return entry


def current(entries: Sequence[Entry]) -> list[Entry]:
    """Return the latest version of each value, in order of first entry."""
    latest_by_original: dict[int, Entry] = {}
    for entry in entries:
        latest_by_original[first_of(entries, entry).number] = entry
    return [entry for _, entry in sorted(latest_by_original.items())]


def history(entries: Sequence[Entry], entry_number: int) -> list[Entry]:
    """Return all versions of the value that an entry belongs to, oldest first."""
    original = first_of(entries, entries[entry_number - 1])
    return [entry for entry in entries if first_of(entries, entry) == original]
