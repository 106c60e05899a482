"""Erase a patient's identity mapping from the import journal, wallet folders, ingestion queue and HL7 v2 store.

The FHIR connector's state is kept, because it holds the source server's ids and no account ids.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.gateway.core.settings import FOLDER
from consilium.gateway.mllp.handler import SOURCE
from consilium.gateway.mllp.message_store import STANDING_FILE, ActiveRecordStore
from consilium.ingest.identity_erasure import IdentityErasureResult, destroy_mapping
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.queue import erasure
from consilium.ingest.queue.contents import QueueCipher
from consilium.ingest.queue.patients import keys_of, mark_of


def unlink(
    config: Config, institution: Wallet, patient: bytes, wallets: Path | None = None
) -> IdentityErasureResult:
    """Erase the link between an account and a person. Safe to repeat after a crash.

    `wallets` is an additional folder of patient wallets.

    Raises:
        Refused: `records.journal_unusable`, `wallet.unwritable`, `receiving.*` or `mllp.unusable`.
    """
    sealing, folder = QueueCipher(institution), config.folder
    journal = folder / JOURNAL_FILE
    known = IntakeJournal(journal).known(patient) if journal.exists() else None
    if known is not None:
        erasure.keep_out(folder, map(sealing.number, keys_of(known)))
    called, messages = erasure.names_of(folder, patient), config.data_dir / FOLDER / STANDING_FILE
    if called and messages.exists():
        with closing(ActiveRecordStore(messages)) as standing:
            standing.forget(lambda reference: mark_of(sealing, SOURCE, reference) in called)
    folders = [folder / config.intake.patients_folder, *([] if wallets is None else [wallets])]
    done = destroy_mapping(folder, patient, *folders)
    # This comes last: the queue blocks the patient's data while it knows the account.
    erasure.forget(folder, patient)
    return done
