"""`node wait-repaired` calls a repair complete only if nothing is lost or in doubt."""

import json
from unittest.mock import AsyncMock

import pytest
import typer
from typer.testing import CliRunner

from consilium.cli.node import repair


@pytest.mark.parametrize("lost_count", [0, 2])
@pytest.mark.parametrize("may_lack_copies", [False, True])
def test_the_answer_names_every_remaining_problem(monkeypatch, lost_count, may_lack_copies):
    problems = {"lost_envelopes": lost_count, "letters_at_risk": may_lack_copies}
    monkeypatch.setattr(repair, "_wait", AsyncMock(return_value={"height": 7, "repair": problems}))
    app = typer.Typer()
    repair.add_to(app)
    message = " ".join(CliRunner().invoke(app, []).stdout.split())
    assert ("Repair is complete" in message) == (not lost_count and not may_lack_copies)
    assert ("the envelope of 2 records" in message) == bool(lost_count)
    assert ("the only copy" in message) == may_lack_copies
    assert json.loads(CliRunner().invoke(app, ["--json"]).stdout) == {
        "repaired": True,
        "height": 7,
        **problems,
    }
