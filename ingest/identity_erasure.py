"""Erase the institution's local mapping from a ledger account to a person.

The ledger holds only pseudonyms. The import journal and, for a managed account, the wallet file link a pseudonym to a
person. Once both are gone, Consilium's files on this machine no longer identify the account's owner.

Files are deleted or rewritten normally. The operator must deal with copies in free disk blocks, snapshots and backups
(see docs/concepts/erasure.md).
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from consilium.ingest.intake import wallet_path
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class IdentityErasureResult:
    """What was erased: the journal's person entry, the number of import entries, and the wallet file."""

    person: bool
    imports: int
    wallet: Path | None


def destroy_mapping(folder: Path, identity: bytes, *wallets: Path) -> IdentityErasureResult:
    """Erase an account's (16 bytes) mapping from the node's journal and the wallet folders. Safe to repeat after a
    crash.

    Raises:
        Refused: `records.journal_unusable` or `wallet.unwritable`.
    """
    path = folder / JOURNAL_FILE
    if not path.exists():
        return IdentityErasureResult(person=False, imports=0, wallet=None)
    journal = IntakeJournal(path)
    person = journal.person(identity)
    # Delete the wallet first, because its file name comes from the journal.
    removed = [] if person is None else [_remove(wallet_path(one, person)) for one in wallets]
    wallet = next(filter(None, removed), None)
    return IdentityErasureResult(person is not None, journal.forget(identity), wallet)


def _remove(path: Path) -> Path | None:
    try:
        path.unlink()
        descriptor = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Refused("wallet.unwritable", f"{path}: {error.strerror}") from None
    return path
