"""The trail of a site's data: every value that ever stood, who entered it when, and why it was corrected.

Entries are numbered through a site's whole part of a trial. None is changed: a correction is a further entry that names
the one it corrects, and a reason. Whoever reads the data asks the same rules again.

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
"""What an entry is called by which somebody who came of age consents in person."""


_SIGNED: Final = Tag("consilium/trials/entry/1")


def signed(entry: Entry, key: SigningKey) -> Entry:
    """An entry with the signature of who enters it, over all that it says."""
    require_texts(entry)
    bare = msgspec.structs.replace(entry, key=key.public, signature=None)
    return msgspec.structs.replace(bare, signature=key.sign(_SIGNED.digest(codec.encode(bare))))


def require_texts(entry: Entry) -> None:
    """That an entry can be read again once it is written. Raises Refused `trials.bad_text`."""
    require_text("the value's name", entry.what)
    require_text("the value", entry.value, may_be_empty=True)
    require_text("the reason", entry.reason, may_be_empty=True)
    require_text("the name of who enters it", entry.by)


def root(entries: Sequence[Entry]) -> bytes:
    """What the ledger has of a batch (32 bytes)."""
    return merkle_root([codec.encode(one) for one in entries])


def require_next(before: Sequence[Entry], entry: Entry) -> None:
    """That an entry may follow these, and is signed rightly where it is signed. Raises Refused `trials.no_reason`,
    `trials.broken_trail`."""
    if entry.number != len(before) + 1:
        raise BROKEN_TRAIL(f"entry {entry.number} follows entry {len(before)}")
    if entry.key is not None or entry.signature is not None:
        digest = _SIGNED.digest(codec.encode(msgspec.structs.replace(entry, signature=None)))
        if not verify(entry.key or b"", digest, entry.signature or b""):
            raise BROKEN_TRAIL(f"entry {entry.number} has another's signature")
    if entry.of is None:
        return
    if not entry.reason.strip():
        raise NO_REASON(f"a correction of entry {entry.of}")
    corrected = before[entry.of - 1] if 0 < entry.of <= len(before) else None
    if corrected is None or (corrected.participant, corrected.what) != (entry.participant, entry.what):
        raise BROKEN_TRAIL(f"entry {entry.number} corrects {entry.of}, which is no such value")


def first_of(entries: Sequence[Entry], entry: Entry) -> Entry:
    """The value that stood at first, where an entry corrects others."""
    while entry.of is not None:
        entry = entries[entry.of - 1]
    return entry


def current(entries: Sequence[Entry]) -> list[Entry]:
    """What stands now: of each value the last correction, in the order in which they were first entered."""
    last: dict[int, Entry] = {}
    for one in entries:
        last[first_of(entries, one).number] = one
    return [one for _, one in sorted(last.items())]


def history(entries: Sequence[Entry], number: int) -> list[Entry]:
    """An entry with all that stood in its place, the first one first."""
    first = first_of(entries, entries[number - 1])
    return [one for one in entries if first_of(entries, one) == first]
