"""Slips in a folder: found by whatever people have at hand, and kept with what was not answered."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.workflows.slip_store import SlipFolder
from consilium.ledger.errors import Refused


@pytest.fixture
def folder(tmp_path: Path) -> SlipFolder:
    return SlipFolder(tmp_path / "slips")


def test_an_institution_keeps_the_view_under_the_letters_on_the_paper(folder: SlipFolder) -> None:
    slip = slips.new()
    slip.seen = 3
    called = folder.keep(slip)
    assert called == slip.code[:9]
    found = SlipFolder(folder.path).find(called[:4].lower())
    assert (found, found.seen) == (slip.view, 3)
    assert slip.code not in (folder.path / f"{called}.slip").read_text()
    assert (folder.path / f"{called}.slip").stat().st_mode & 0o777 == 0o600
    found.seen = 4
    assert folder.keep(found) == called
    again = SlipFolder(folder.path)
    assert again.keep(again.find(called)) == called
    assert [name for name, _ in folder.each()] == [called]


def test_what_was_written_since_was_not_known(folder: SlipFolder) -> None:
    slip = slips.new()
    assert folder.known(slip, time.time()) == 0
    slip.seen = 2
    before_s = time.time() - 60
    folder.keep(slip)
    assert (folder.known(slip, before_s), folder.known(slip, before_s + 120)) == (0, 2)


def test_a_patient_keeps_the_slip_itself(folder: SlipFolder) -> None:
    slip = slips.new()
    called = folder.keep(slip, whole=True)
    folder.keep(slip)  # and does not lose it by looking
    assert folder.find(called) == slip


def test_two_slips_that_begin_alike_are_kept_apart(folder: SlipFolder) -> None:
    one = slips.new()
    twin = slips.Slip(one.secret[:3] + slips.new().secret[3:])
    assert {folder.keep(one), folder.keep(twin)} == {one.code[:9], twin.code[:9]}
    with pytest.raises(Refused) as caught:
        folder.find(one.code[:4])
    assert caught.value.code == "cli.ambiguous"
    assert folder.find(twin.code[:9]) == twin.view


def test_the_text_of_a_photo_has_the_code_somewhere(folder: SlipFolder, tmp_path: Path) -> None:
    slip, photo = slips.new(), tmp_path / "photo.txt"
    spoken = slip.code.lower().replace("-", " ").replace("0", "o")
    for text in (
        slip.code,
        f"Amoxicillin 500 mg\nCODE {spoken}\nkeep it like money\n",
        f"see {slip.link()} .",
    ):
        photo.write_text(text)
        assert folder.find(str(photo)) == slip
    photo.write_text("Nothing of the kind")
    with pytest.raises(Refused, match="it contains no code"):
        folder.find(str(photo))


@pytest.mark.parametrize("text", ["", "K7QM", "no such file", "x" * 5_000, "a\0b"])
def test_what_means_no_slip_is_refused(text: str, folder: SlipFolder) -> None:
    with pytest.raises(Refused) as caught:
        folder.find(text)
    assert caught.value.code == "prescription.bad_code"
