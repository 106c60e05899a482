"""Let an application restrict records that it has filed, such as the copy of a conversation that is now hidden."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.client.session import Session
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.contracts.records.records import COMPARTMENTS, RECORDS
from consilium.contracts.records.tombstones import BLANK
from consilium.database import Database
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import CATEGORIES
from consilium.ingest.reclassification.stored_chart import restriction_name
from consilium.ledger.errors import Refused


async def restrict(session: Session, database: Database, references: Iterable[str]) -> None:
    """Durably request the category `restricted` for some of the institution's records.

    Raises:
        Refused: `transaction.postponed` if the ledger does not have one of them yet, `rpc.*` or `database.*`.
    """

    def store(patient: bytes, record_id: bytes) -> None:
        journal = IntakeJournal(database)
        with database.write() as transaction:
            if transaction.without_erased(CATEGORIES, [patient]):
                EarlierClasses(journal, session.wallet).note(
                    patient, {restriction_name(record_id): (RESTRICTED,)}
                )
                journal.queue_reclassification(patient)

    for reference in references:
        record = await session.state(RECORDS, record_id := bytes.fromhex(reference.partition("/")[2]))
        if record is None or (compartment := await session.state(COMPARTMENTS, record.compartment)) is None:
            raise Refused("transaction.postponed", f"{reference} is still being recorded")
        if record.envelope != BLANK:
            await database.run(store, compartment.patient, record_id)
