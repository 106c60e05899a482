"""Whose files are, as `records import` is told: what contradicts itself is refused before any file is read."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app

FOLDER = ("--patients", "patients")


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (("a.json",), "specify the patient"),
        (("a.json", "--patient", "new"), "specify the patient"),
        (("a.json", "--patient-wallet", "w", "--patient", "00" * 16), "leave --patients and --patient out"),
        (("a.json", "--patient-wallet", "w", *FOLDER), "leave --patients and --patient out"),
        (("a.json", *FOLDER, "--confirm-person", "  "), "needs a reason"),
        (("a.json", "b.json", *FOLDER, "--confirm-person", "passport seen"), "import that file separately"),
        (("a.json", "b.json", *FOLDER, "--patient", "new"), "import that file separately"),
    ],
)
def test_conflicting_or_missing_patient_options_are_rejected(arguments: tuple[str, ...], told: str) -> None:
    done = CliRunner().invoke(app, ["records", "import", *arguments, "--node", "nowhere"])
    assert done.exit_code == 2
    assert told in " ".join(done.output.replace("│", " ").split())
