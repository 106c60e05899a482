"""Resolve the accounts of patients in the ingestion queue, by patient key or by id."""

from __future__ import annotations

from pathlib import Path

from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.intake import ExternalAccount
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused


class Accounts:
    """Implements the `patient_matching.Wallets` lookup for the ingestion queue. Methods block and raise Refused
    `database.*`.

    Without a wallet `folder`, new patients are rejected.
    """

    def __init__(self, folder: Path | None, wallets: ManagedWallets, journal: IntakeJournal) -> None:
        self._folder = folder
        self._wallets = wallets
        self._journal = journal

    def find_account(self, key: PatientKey) -> bytes | None:
        """Return the account for a patient key, including one whose wallet is held elsewhere, or None."""
        if (wallet := self._wallets.of_person(key)) is not None:
            return wallet.identity
        return next(
            (patient.identity for patient in self._journal.known_by(key) if patient.person == key), None
        )

    def admit(self, key: PatientKey) -> bytes:
        """Create a new patient's wallet and return its account id. Enrolment follows with the first records.

        Raises:
            Refused: `receiving.unknown_patient` or `records.enrolment_suspended`.
        """
        if self._folder is None:
            raise Refused("receiving.unknown_patient")
        self._journal.require_enrolment_open()
        return ManagedAccounts(self._wallets, self._folder).patient(key).identity

    def wallet_source(self, identity: bytes) -> ManagedAccounts | ExternalAccount:
        """Return the wallet source for an account, managed or external."""
        if self._folder is None or not self._wallets.has_account(identity):
            return ExternalAccount(identity)
        return ManagedAccounts(self._wallets, self._folder, only_account=identity, reads_folder=True)
