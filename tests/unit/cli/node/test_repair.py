"""`node wait-repaired` calls a repair complete only if nothing is lost or in doubt."""

import json
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
import typer
from typer.testing import CliRunner

from consilium.cli.node import repair
from consilium.ledger.errors import Refused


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
        "repaired": not lost_count and not may_lack_copies,
        "height": 7,
        **problems,
    }


@pytest.mark.parametrize(
    "item_counts",
    [[(5, 3), (7, 4), (9, 5)], [(5, 3), (1, 0), (2, 1)], [None]],
    ids=["busy node", "restarted node", "earlier release"],
)
async def test_the_command_waits_only_for_the_items_that_preceded_it(monkeypatch, item_counts):
    finished = {"height": 7, "scanning": False, "scanning_envelopes": False, "waiting_for": [], "pending": 0}
    finished |= {f"missing_{name}": 0 for name in ("envelopes", "shares", "header_keys", "conditions")}
    sections = [
        {"letters_added": counts[0], "letters_checked": counts[1]} if counts else {} for counts in item_counts
    ]
    statuses = [{"height": 7, "repair": {**finished, "moving": 0, **section}} for section in sections]
    node = MagicMock(status=AsyncMock(side_effect=statuses))
    rpc = node.client.return_value.__aenter__.return_value
    rpc.call.side_effect = Refused("rpc.unknown_method") if item_counts == [None] else None
    monkeypatch.setattr(repair, "target", lambda folder_or_url: node)
    assert await repair._wait("node", 60, Mock()) is statuses[-1]
    rpc.call.assert_awaited_once_with("letters.check")


@pytest.mark.parametrize(
    ("options", "is_accepted"),
    [
        ("", False),
        ("--accept-letters-at-risk", False),
        ("--accept-lost-envelopes 2", False),
        ("--accept-lost-envelopes 1 --accept-letters-at-risk", False),
        ("--accept-lost-envelopes 2 --accept-letters-at-risk", True),
    ],
)
def test_the_command_fails_unless_the_operator_accepts_each_risk(monkeypatch, options, is_accepted):
    problems = {"lost_envelopes": 2, "letters_at_risk": True}
    monkeypatch.setattr(repair, "_wait", AsyncMock(return_value={"height": 7, "repair": problems}))
    app = typer.Typer()
    repair.add_to(app)
    result = CliRunner().invoke(app, [*options.split(), "--json"])
    assert json.loads(result.stdout) == {"repaired": is_accepted, "height": 7, **problems}
    assert result.exit_code == (0 if is_accepted else 1)
