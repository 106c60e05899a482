"""Whose charts a command reads: the same list, however it was saved."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.appkit.cli.patient_lists import patients_in
from consilium.ledger.errors import Refused

ADA, BEN = "0a" * 16, "0b" * 16


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_list_has_each_patient_once(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "patients.txt"
    path.write_bytes(f"{ADA}\r\n\r\n{BEN.upper()}\r\n{ADA}\r\n".encode(encoding))
    assert [one.hex() for one in patients_in(path)] == [ADA, BEN]


def test_a_folder_of_wallets_is_one_too_and_other_files_in_it_are_none(tmp_path: Path) -> None:
    for name in (f"{BEN}.wallet", f"{ADA}.wallet", "notes.txt"):
        (tmp_path / name).touch()
    assert [one.hex() for one in patients_in(tmp_path)] == [ADA, BEN]


def test_what_is_no_id_is_named(tmp_path: Path) -> None:
    path = tmp_path / "patients.txt"
    path.write_text(f"{ADA}\nBen\n")
    with pytest.raises(Refused, match=r"'Ben' in .* is not a patient id"):
        patients_in(path)
