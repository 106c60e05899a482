"""What messages say of two patients is told with the accounts and the command, and nothing is done."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from consilium.appkit.cli.output import Report
from consilium.cli.records import merge_assertions
from consilium.ingest.matching.journal import KnownPerson
from consilium.ingest.readers.input_files import Reader
from consilium.ingest.validation.patient_identifiers import says_who
from tests.unit.ingest.journals import journal_at
from tests.unit.ingest.readers.hl7v2.messages import message, segment

MINE, THEIRS = b"m" * 16, b"t" * 16
NUMBERS = {MINE: "4711^^^KH&1.2.276.0.99999.1&ISO^MR", THEIRS: "4699^^^KH&1.2.276.0.99999.1&ISO^MR"}


def told(folder: Path, event: str, capsys, *known: bytes, patients: Path | None = None) -> tuple[str, dict]:
    path = folder / "merge.hl7"
    other = segment("PID", {3: NUMBERS[THEIRS]}) if event == "A37" else segment("MRG", {1: NUMBERS[THEIRS]})
    path.write_text(message(f"ADT^{event}", other, person={3: NUMBERS[MINE]}), newline="")
    for account in known:
        identifier = {"system": "urn:oid:1.2.276.0.99999.1", "value": NUMBERS[account][:4]}
        identifier["type"] = {"text": "MRN"}
        (key, *_), numbers = (
            says_who({"identifier": [identifier]}).keys,
            says_who({"identifier": [identifier]}).all,
        )
        journal_at(folder / "journal").note_known(KnownPerson(account, key, numbers))
    node = SimpleNamespace(
        config=SimpleNamespace(folder=folder, intake=SimpleNamespace(record_number_systems=()))
    )
    reader = Reader()
    try:
        found = merge_assertions.report_assertions(
            Report(as_json=False),
            node,
            journal_at(folder / "journal"),
            "demo/node-0",
            patients,
            reader.read([path]),
        )
    finally:
        reader.close()
    return " ".join(capsys.readouterr().err.split()), json.loads(json.dumps(found))[str(path)][0]


def test_a_merge_names_the_accounts_and_how_to_link_them(tmp_path, capsys):
    said, value = told(tmp_path, "A40", capsys, MINE, THEIRS, patients=Path("patients"))
    assert value["accounts"] == [[MINE.hex()], [THEIRS.hex()]]
    assert value["command"] == (
        f"consilium patients link --node demo/node-0 --kept-wallet patients/{MINE.hex()} "
        f"--kept-wallet patients/{THEIRS.hex()} --out link"
    )
    assert "line 1 reports that two patients are the same person. Nothing was changed." in said


@pytest.mark.parametrize(
    ("event", "way"), [("A37", "patients unlink"), ("A43", "records move RECORD --account")]
)
def test_unmerge_and_move_messages_suggest_the_matching_command(event, way, tmp_path, capsys):
    _, value = told(tmp_path, event, capsys, MINE, THEIRS, patients=Path("patients"))
    assert way in value["command"]


def test_no_command_is_suggested_if_one_patient_is_unknown(tmp_path, capsys):
    said, value = told(tmp_path, "A40", capsys, MINE)
    assert value["command"] is None
    assert f"Only account {MINE.hex()} is known here" in said
