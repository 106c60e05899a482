"""Who is who, destroyed in all that an institution's folder has: notes of imports, the patient's wallet, what came in
by itself, and what HL7 v2 messages were about.

What is known of the hospital's own FHIR server stays: it has that server's ids, and no account.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.gateway.core.settings import FOLDER
from consilium.gateway.mllp.handler import SOURCE
from consilium.gateway.mllp.message_store import STANDING_FILE, Standing
from consilium.ingest.identity_erasure import Destroyed, destroy_mapping
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.queue import erasure
from consilium.ingest.queue.contents import Sealing
from consilium.ingest.queue.patients import keys_of, mark_of


def unlink(config: Config, institution: Wallet, patient: bytes, wallets: Path | None = None) -> Destroyed:
    """Destroy whose an account is. `wallets` is a further folder of patients' wallets. Doing it again finds nothing,
    and after a crash what is left. Raises Refused `records.journal_unusable`, `wallet.unwritable`, `receiving.*`,
    `mllp.unusable`."""
    sealing, folder = Sealing(institution), config.folder
    journal = folder / JOURNAL_FILE
    known = IntakeJournal(journal).known(patient) if journal.exists() else None
    if known is not None:
        erasure.keep_out(folder, map(sealing.number, keys_of(known)))
    called, messages = erasure.names_of(folder, patient), config.data_dir / FOLDER / STANDING_FILE
    if called and messages.exists():
        with closing(Standing(messages)) as standing:
            standing.forget(lambda reference: mark_of(sealing, SOURCE, reference) in called)
    folders = [folder / config.intake.patients_folder, *([] if wallets is None else [wallets])]
    done = destroy_mapping(folder, patient, *folders)
    erasure.forget(folder, patient)  # last: as long as it knows the account, nothing of theirs comes in
    return done
