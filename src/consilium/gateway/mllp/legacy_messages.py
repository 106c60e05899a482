"""Import `messages.sqlite`, the HL7 v2 message store of release ef180154."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.gateway.core.settings import FOLDER
from consilium.gateway.mllp.message_store import ActiveRecordStore, TopicRecord
from consilium.gateway.mllp.tables import RETRACTED
from consilium.ingest.validation import demographics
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
    with read_sqlite(path) as old:
        if old.execute("SELECT 1 FROM sqlite_master WHERE name = 'standing'").fetchone() is None:
            return  # The earlier release stopped while it created the file.
        store.begin(
            _NO_BATCH, (TopicRecord(*row) for row in old.execute("SELECT topic, reference FROM standing")), ()
        )
        store.finish(_NO_BATCH)
        for delivery, reference in old.execute("SELECT delivery, reference FROM ending"):
            store.begin(delivery, (), [reference])
        retracted = old.execute("SELECT reference FROM spent")
        while page := retracted.fetchmany(ROWS_PER_STATEMENT):
            transaction.insert_new(RETRACTED, [{"mark": store.mark(reference)} for (reference,) in page])
        for reference, traits in old.execute("SELECT reference, traits FROM person"):
            try:
                known = demographics.decode(traits)
            except Refused as refusal:
                raise Refused("mllp.unusable", refusal.detail) from None
            store.describe(reference, known)
