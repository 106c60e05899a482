"""A vote to remove a member says what would become unreadable, and asks before it does so at a terminal."""

from types import SimpleNamespace

import pytest
import typer

from consilium.cli.network import removal
from consilium.client.rpc.dependencies import Dependencies, DependenciesResult
from consilium.contracts.network import ballot

MEMBER = bytes(range(16))
VALIDATORS = [{"key": "aa" * 32, "institution": MEMBER.hex()}]


async def preview(found, validators=VALIDATORS, **repair):
    async def ask(*_, **__):
        return DependenciesResult(found)

    async def status():
        return {"validators": validators, "repair": repair}

    notes, session = [], SimpleNamespace(rpc=SimpleNamespace(ask=ask, status=status))
    report = SimpleNamespace(note=notes.append, as_json=False)
    return await removal.preview(session, report, ballot.RemoveValidator(b"\xaa" * 32)), notes


async def test_a_removal_that_makes_records_unreadable_warns_and_asks_for_confirmation(monkeypatch):
    found = Dependencies(9, 3, 2, 1, None)
    value, (note,) = await preview(found)
    assert value["dependencies"]["unreadable_patients"] == 1
    assert "2 compartment epochs of 1 patient would become unreadable" in note

    def decline(*_, **__):
        raise typer.Abort

    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(typer, "confirm", decline)
    with pytest.raises(typer.Abort):
        await preview(found)
    assert "no record would become unreadable" in (await preview(Dependencies(9, 3, 0, 0, None)))[1][0]


@pytest.mark.parametrize(
    ("repair", "is_connected", "risks"),
    [
        ({"missing_envelopes": 2, "lost_envelopes": 2}, True, []),
        ({"missing_shares": 9}, True, ["this node lacks 9 key shares"]),
        ({"missing_envelopes": 5, "lost_envelopes": 2}, True, ["this node lacks 3 envelopes"]),
        ({"scanning_envelopes": True}, True, ["this node is still checking what it holds"]),
        ({}, False, ["this node cannot reach 1 remaining validator"]),
    ],
)
async def test_a_removal_during_an_unfinished_repair_asks_for_confirmation(
    monkeypatch, repair, is_connected, risks
):
    questions = []
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(typer, "confirm", lambda text, **_: questions.append(text))
    other = {"key": "bb" * 32, "institution": "ff" * 16, "connected": is_connected}
    value, notes = await preview(Dependencies(9, 3, 0, 0, None), [*VALIDATORS, other], **repair)
    assert value["risks"] == risks
    assert len(questions) == len(notes[1:]) == len(risks)


async def test_removing_one_of_two_validators_leaves_the_institution_in_place():
    assert await preview(None, [*VALIDATORS, {"key": "bb" * 32, "institution": MEMBER.hex()}]) == ({}, [])
