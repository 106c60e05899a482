"""Import `messages.sqlite`, the HL7 v2 message store of release ef180154."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore, TopicRecord
from consilium.gateway.protocols.mllp.tables import RETRACTED
from consilium.gateway.shared.core.settings import FOLDER
from consilium.ingest.matching import legacy_traits
from consilium.ledger.errors import Refused

MESSAGES_FILE: Final = "messages.sqlite"
ROWS_PER_STATEMENT: Final = 500
_NO_BATCH: Final = b""


def paths(config: Config) -> list[Path]:
    """Return the store's path."""
    return [config.data_dir / FOLDER / MESSAGES_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the active records, retractions and demographics."""
    store = ActiveRecordStore(transaction.database, is_prepared=True)
    with read_sqlite(path) as legacy_database:
        if legacy_database.execute("SELECT 1 FROM sqlite_master WHERE name = 'standing'").fetchone() is None:
            return  # The earlier release stopped while it created the file.
        store.begin(
            _NO_BATCH,
            (TopicRecord(*row) for row in legacy_database.execute("SELECT topic, reference FROM standing")),
            (),
        )
        store.finish(_NO_BATCH)
        for batch_id, reference in legacy_database.execute("SELECT delivery, reference FROM ending"):
            store.begin(batch_id, (), [reference])
        retracted_rows = legacy_database.execute("SELECT reference FROM spent")
        while page := retracted_rows.fetchmany(ROWS_PER_STATEMENT):
            transaction.insert_new(
                RETRACTED, [{"mark": store.hash_reference(reference)} for (reference,) in page]
            )
        for reference, encoded_traits in legacy_database.execute("SELECT reference, traits FROM person"):
            try:
                traits = legacy_traits.decode(encoded_traits)
            except Refused as refusal:
                raise Refused("mllp.unusable", refusal.detail) from None
            store.save_traits(reference, traits)
