"""Fixtures and sample data that `test_store.py` shares with other test modules."""

import msgspec

from consilium.applications.questions.contract import EXACT
from consilium.applications.questions.database.schema import SCHEMA as SCHEMA
from consilium.applications.questions.database.store import Answer

TABLE, OTHER, INQUIRY, DOCUMENT = b"t" * 16, b"o" * 16, b"i" * 16, b"d" * 32
PATIENTS = [f"patient {number:08}".encode() for number in range(600)]
ANSWER = Answer(TABLE.hex(), DOCUMENT.hex(), "5a17" * 8, "asthma: 412", [412, None])


def write_earlier_files(folder, patients=PATIENTS):
    folder.mkdir(exist_ok=True)
    table = {"way": EXACT, "document": DOCUMENT.hex(), "patients": [one.hex() for one in patients]}
    (folder / f"{TABLE.hex()}.table").write_bytes(msgspec.json.encode(table))
    (folder / f"{INQUIRY.hex()}-{TABLE.hex()}.answer").write_bytes(msgspec.json.encode(ANSWER))
