"""Fixtures and sample data that `test_store.py` shares with other test modules."""

import msgspec

from consilium.applications.trials.database.schema import SCHEMA as SCHEMA
from consilium.applications.trials.database.store import Batch, Person, SavedInvitation
from consilium.applications.trials.model.private_data import Entry
from consilium.ledger.api import codec

WHO, ADA, BEA = b"a participant id", b"Ada's ledger id.", b"Bea's ledger id."
PERSON = Person(participant=WHO, name="Lovelace", of_age_ms=5)
BATCH, ASKED = (
    Batch(1, 1, b"sealed batch"),
    SavedInvitation(b"invitation", b"call", b"sealed letter", [BEA, ADA]),
)


def entry(number: int, of: int | None = None, reason: str = "") -> Entry:
    return Entry(number, WHO, "back pain", str(number), of, reason, "Dr Lee", 1_700_000_000_000, bytes(16))


def write_earlier_file(path):
    lines = [{"person": PERSON}, {"entry": codec.encode(entry(1))}, {"batch": BATCH}, {"asked": ASKED}]
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(b"".join(msgspec.json.encode(line) + b"\n" for line in lines) + b'{"entry":"abc')
