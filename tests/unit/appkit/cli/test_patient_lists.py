"""Whose charts a command reads: the same list, however it was saved."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.appkit.cli.patient_lists import patients_in
from consilium.ledger.errors import Refused

ADA, BEN = "0a" * 16, "0b" * 16


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_patient_list_is_deduplicated(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "patients.txt"
    path.write_bytes(f"{ADA}\r\n\r\n{BEN.upper()}\r\n{ADA}\r\n".encode(encoding))
    assert [one.hex() for one in patients_in(path)] == [ADA, BEN]


def test_a_wallet_folder_lists_its_patients_and_ignores_other_files(tmp_path: Path) -> None:
    for name in (f"{BEN}.wallet", f"{ADA}.wallet", "notes.txt"):
        (tmp_path / name).touch()
    assert [one.hex() for one in patients_in(tmp_path)] == [ADA, BEN]


def test_the_error_for_an_invalid_patient_id_quotes_it(tmp_path: Path) -> None:
    path = tmp_path / "patients.txt"
    path.write_text(f"{ADA}\nBen\n")
    with pytest.raises(Refused, match=r"'Ben' in .* is not a patient id"):
        patients_in(path)
