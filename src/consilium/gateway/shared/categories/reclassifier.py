"""Classify a chart again as the gateway, with the wallets that the institution manages."""

from __future__ import annotations

from functools import partial

from consilium.client.session import Session
from consilium.contracts.records.records import PATIENTS
from consilium.database import wallet_folder
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.shared.files.earlier_moves import rename_moved_images
from consilium.gateway.shared.files.storing import ContentStore
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.intake import ExternalAccount, Intake
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching.catching_up import require_recent_block, require_repaired
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.accounts import Accounts
from consilium.ingest.queue.assigned_ids import has_record
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.reclassification.with_journal import reclassify
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused


class Reclassifier:
    """Writes as the institution of `session`. The constructor blocks.

    `unlocked` are an import's accounts, whose private passphrase may open wallets that the gateway cannot.
    """

    def __init__(
        self,
        session: Session,
        journal: IntakeJournal,
        contents: ContentStore,
        unlocked: ManagedAccounts | None = None,
    ) -> None:
        database, config = journal.database, journal.database.config
        self._session = session
        self._journal = journal
        self._contents = contents
        self._unlocked = unlocked
        self._table = table_of(config)
        self._accounts = Accounts(
            None if config is None else wallet_folder.folder_of(config), ManagedWallets(database), journal
        )

    async def reclassify(self, patient: bytes) -> None:
        """Run one pass over a chart. Raises as `with_journal.reclassify`."""
        session, journal, contents = self._session, self._journal, self._contents
        await require_recent_block(session)
        if await session.state(PATIENTS, patient) is None:
            return
        intake, class_map = await self.intake_for(patient), await contents.class_map_of(patient)
        store = partial(contents.store, patient)
        chart, writer = await reclassify(session, journal, intake, self._table, patient, class_map, store)
        await rename_moved_images(journal, chart, writer)
        await require_repaired(session, chart.unread_ids)  # The other records have not waited for these.

    async def intake_for(self, patient: bytes) -> Intake:
        """Return the import with which a job writes to a patient's chart. Raises Refused `database.*`."""
        session, database = self._session, self._journal.database
        return Intake(
            session.rpc,
            session.genesis,
            session.wallet,
            await database.query(self._wallet_source, patient),
            self._journal,
            table=self._table,
            lease=partial(import_lease, database),
            is_queued=partial(has_record, database),
        )

    def _wallet_source(self, patient: bytes) -> ManagedAccounts | ExternalAccount:
        """Return a patient's managed wallet. If it stays locked, her records are delivered as a laboratory's are."""
        source = self._accounts.wallet_source(patient)
        if isinstance(source, ExternalAccount):
            return source
        for accounts in (source, *([self._unlocked.only(patient)] if self._unlocked else [])):
            try:
                accounts.patient(PatientKey(patient.hex()))
            except Refused as refusal:
                if refusal.code != "wallet.wrong_passphrase":
                    raise
            else:
                return accounts
        return ExternalAccount(patient)
