"""The accounts of patients whose records come in by themselves: by a wallet in a folder, or by their id.

To open a wallet takes a tenth of a second by design. Whose something is must be known at once, and the names of the
files say it.
"""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Final

from consilium.ingest.intake import AccountElsewhere, FolderAccounts, wallet_path
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused

ID_CHARS: Final = 32


class Accounts:
    """Implements `intake.whose.Wallets`. Without a `folder` nobody new is taken in; it is made for the first who is.
    Methods block for the disk."""

    def __init__(self, folder: Path | None, journal: IntakeJournal) -> None:
        self._folder = folder
        self._journal = journal
        self._wallets: FolderAccounts | None = None
        self._lock = threading.Lock()

    def known(self, key: PatientKey) -> bytes | None:
        """See `Wallets`. An account whose wallet is elsewhere counts: records are delivered to it."""
        if self._folder is not None and (path := wallet_path(self._folder, key)).exists():
            identity, _, rest = path.name.partition("-")
            if rest and len(identity) == ID_CHARS:
                return bytes.fromhex(identity)
            return self._opened(self._folder).known(key)
        return next((one.identity for one in self._journal.known_by(key) if one.person == key), None)

    def admit(self, key: PatientKey) -> bytes:
        """Make a wallet for a patient who is new here. Returns the account, which the ledger learns of with the first
        records. Raises Refused `receiving.unknown_patient`, `wallet.*`."""
        if self._folder is None:
            raise Refused("receiving.unknown_patient")
        return self._opened(self._folder).patient(key).identity

    def of(self, identity: bytes) -> FolderAccounts | AccountElsewhere:
        """Where the wallet of an account is. Raises Refused `wallet.*`."""
        path = None if self._folder is None else next(self._folder.glob(f"{identity.hex()}-*.wallet"), None)
        if self._folder is None or path is None:
            return AccountElsewhere(identity)
        return self._opened(self._folder).at(path)

    def _opened(self, folder: Path) -> FolderAccounts:
        with self._lock:
            if self._wallets is None:
                self._wallets = FolderAccounts.open(folder, None)
            return self._wallets
