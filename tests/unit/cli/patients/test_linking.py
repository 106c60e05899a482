"""Whose a new record is: said in a file, or at the terminal, for a bundle or record by record."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.cli.patients import linking
from consilium.client.operations.charts.unlinking import Meanwhile
from consilium.client.operations.network.history import RecordLine
from consilium.ledger.errors import Refused

ACCOUNT, FIRST, SECOND = b"A" * 16, b"1" * 16, b"2" * 16
RECORDS = [bytes([one]) * 16 for one in range(4)]


def happened() -> list[Meanwhile]:
    lines = [
        RecordLine(record, ACCOUNT, bundle, 0, 2, ACCOUNT, 0, bytes(32), True)
        for record, bundle in zip(RECORDS, (FIRST, FIRST, SECOND, SECOND), strict=True)
    ]
    return [Meanwhile(ACCOUNT, (), tuple(lines))]


def test_the_choice_to_move_a_bundle_on_unlinking_is_the_default_for_its_records() -> None:
    answers = {FIRST: True, RECORDS[1]: False, RECORDS[2]: True}
    assert linking._moves_by_record(happened(), answers) == {
        RECORDS[0]: True,
        RECORDS[1]: False,
        RECORDS[2]: True,
    }


def test_unlink_prompts_per_bundle_and_per_record_only_on_request(monkeypatch: pytest.MonkeyPatch) -> None:
    said = iter(["Moves", "perhaps", "each", "stays", "moves"])
    monkeypatch.setattr("typer.prompt", lambda question, **_: next(said))
    answers = linking._prompt_for_moves(happened())
    assert linking._moves_by_record(happened(), answers) == dict(
        zip(RECORDS, (True, True, False, True), strict=True)
    )
    assert next(said, None) is None


@pytest.mark.parametrize("written", ["", "[]", '{"12": "moves"}', '{"%s": "goes"}' % ("0" * 32), "[" * 9_000])
def test_a_malformed_answers_file_is_rejected(tmp_path: Path, written: str) -> None:
    path = tmp_path / "answers.json"
    path.write_text(written)
    with pytest.raises(Refused, match=r"cli\.bad_value"):
        linking._read_answers(path)
