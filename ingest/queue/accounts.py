"""Resolve the accounts of patients in the ingestion queue, by wallet file or by id.

Decrypting a wallet deliberately takes 0.1 s, so account ids are read from the file names instead.
"""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Final

from consilium.ingest.intake import ExternalAccount, FolderAccounts, wallet_path
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused

ID_CHARS: Final = 32


class Accounts:
    """Implements `patient_matching.Wallets`.

    Without a `folder`, new patients are rejected. Methods block on disk I/O.
    """

    def __init__(self, folder: Path | None, journal: IntakeJournal) -> None:
        self._folder = folder
        self._journal = journal
        self._wallets: FolderAccounts | None = None
        self._lock = threading.Lock()

    def known(self, key: PatientKey) -> bytes | None:
        """Return the account for a patient key, including one whose wallet is held elsewhere, or None."""
        if self._folder is not None and (path := wallet_path(self._folder, key)).exists():
            identity, _, rest = path.name.partition("-")
            if rest and len(identity) == ID_CHARS:
                return bytes.fromhex(identity)
            return self._opened(self._folder).known(key)
        return next((one.identity for one in self._journal.known_by(key) if one.person == key), None)

    def admit(self, key: PatientKey) -> bytes:
        """Create a new patient's wallet and return its account id. Enrolment follows with the first records.

        Raises:
            Refused: `receiving.unknown_patient` or `wallet.*`.
        """
        if self._folder is None:
            raise Refused("receiving.unknown_patient")
        return self._opened(self._folder).patient(key).identity

    def of(self, identity: bytes) -> FolderAccounts | ExternalAccount:
        """Return the wallet source for an account, local or external. Raises Refused `wallet.*`."""
        path = None if self._folder is None else next(self._folder.glob(f"{identity.hex()}-*.wallet"), None)
        if self._folder is None or path is None:
            return ExternalAccount(identity)
        return self._opened(self._folder).at(path)

    def _opened(self, folder: Path) -> FolderAccounts:
        with self._lock:
            if self._wallets is None:
                self._wallets = FolderAccounts.open(folder, None)
            return self._wallets
