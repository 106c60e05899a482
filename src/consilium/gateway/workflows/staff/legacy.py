"""Import the folders in which an earlier release stored drafts, per-shift patient lists and handovers."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consilium.client.crypto import boxes
from consilium.config.loader import Config
from consilium.database import DatabaseTransaction
from consilium.gateway.shared.state.legacy import endpoint_paths, modified_ms, require_stopped, wallet_of
from consilium.gateway.workflows.staff import draft_texts, patients
from consilium.gateway.workflows.staff.draft_store import save_item
from consilium.gateway.workflows.staff.handovers import Handover, save_handover
from consilium.ledger.errors import Refused

HANDOVERS_FOLDER: Final = "handovers"
_LIMITS: Final = {draft_texts.KIND: draft_texts.LIMITS, patients.KIND: patients.LIMITS}
"""The limits for each kind of item. Each kind's folder has the same name as the kind."""


def paths(config: Config) -> list[Path]:
    """Return the folders in which an earlier release may have left drafts, patient lists and handovers."""
    return endpoint_paths(config, *_LIMITS, HANDOVERS_FOLDER)


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one folder, keeping each item's expiry. Skip files without `.sealed`, which interrupted writes left
    behind.
    """
    require_stopped(path)
    for file in path.glob("*.sealed"):
        try:
            plaintext = boxes.open_sealed(wallet_of(transaction).encryption, file.read_bytes())
        except Refused:
            raise ValueError(f"{file.name} cannot be decrypted") from None
        if path.name == HANDOVERS_FOLDER:
            save_handover(transaction, msgspec.json.decode(plaintext, type=Handover), modified_ms(file))
        else:
            owner_hex, subject = file.stem.split(".")
            until_ms = modified_ms(file) + _LIMITS[path.name].life_s * 1_000
            save_item(transaction, path.name, bytes.fromhex(owner_hex), subject, plaintext, until_ms)
