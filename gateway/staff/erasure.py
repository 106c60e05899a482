"""Delete staff drafts and handovers about erased patients, without waiting for them to expire."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.wallet import Wallet
from consilium.gateway.staff import draft_texts, handovers, patients
from consilium.gateway.staff.draft_store import DraftStore
from consilium.gateway.staff.handovers import Handover
from consilium.ledger.errors import Refused

_ID: Final = re.compile(r"\b[0-9a-f]{32}\b")


def clear_erased(folder: Path, wallet: Wallet, is_erased: Callable[[bytes], bool]) -> None:
    """Delete the items about erased patients from the endpoint's `folder`. Blocks on disk I/O."""

    def names_erased(text: str) -> bool:
        return any(is_erased(bytes.fromhex(one)) for one in _ID.findall(text))

    for name, limits in ((patients.FOLDER, patients.LIMITS), (draft_texts.FOLDER, draft_texts.LIMITS)):
        shelf = DraftStore(folder / name, wallet, limits)
        for names in shelf.names():
            # A draft that is not keyed by a patient, such as a handover, may mention patients in its text.
            about = names[-1] if _ID.fullmatch(names[-1]) else _read(shelf, names).decode()
            if names_erased(about):
                shelf.drop(names)
    shelf = DraftStore(folder / handovers.FOLDER, wallet, handovers.LIMITS)
    for names in shelf.names():
        if raw := _read(shelf, names):
            handover = msgspec.json.decode(raw, type=Handover)
            lines = [one for one in handover.lines if not is_erased(bytes.fromhex(one.patient))]
            if not lines:
                shelf.drop(names)
            elif len(lines) < len(handover.lines):
                shelf.put(names, msgspec.json.encode(msgspec.structs.replace(handover, lines=lines)))


def _read(shelf: DraftStore, names: tuple[str, ...]) -> bytes:
    """Return a file's contents, or empty bytes if it has expired or cannot be decrypted. Such a file expires later."""
    try:
        return shelf.find(names) or b""
    except Refused:
        return b""
