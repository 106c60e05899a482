"""Whose files are, as `records import` is told: what contradicts itself is refused before any file is read."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app

FOLDER = ("--patients", "patients")


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (("a.json",), "say whose the files are"),
        (("a.json", "--patient", "new"), "say whose the files are"),
        (("a.json", "--patient-wallet", "w", "--patient", "00" * 16), "leave --patients and --patient out"),
        (("a.json", "--patient-wallet", "w", *FOLDER), "leave --patients and --patient out"),
        (("a.json", *FOLDER, "--confirm-person", "  "), "needs a reason"),
        (("a.json", "b.json", *FOLDER, "--confirm-person", "passport seen"), "import it by itself"),
        (("a.json", "b.json", *FOLDER, "--patient", "new"), "import it by itself"),
    ],
)
def test_a_word_that_says_too_much_or_too_little(arguments: tuple[str, ...], told: str) -> None:
    done = CliRunner().invoke(app, ["records", "import", *arguments, "--node", "nowhere"])
    assert done.exit_code == 2
    assert told in " ".join(done.output.replace("│", " ").split())
