"""A vote to remove a member says what would become unreadable, and asks before it does so at a terminal."""

from types import SimpleNamespace

import pytest
import typer

from consilium.cli.network import removal
from consilium.client.rpc.dependencies import Dependencies, DependenciesResult
from consilium.contracts.network import ballot

MEMBER = bytes(range(16))
VALIDATORS = [{"key": "aa" * 32, "institution": MEMBER.hex()}]


async def preview(found, validators=VALIDATORS):
    async def ask(*_, **__):
        return DependenciesResult(found)

    async def status():
        return {"validators": validators}

    notes, session = [], SimpleNamespace(rpc=SimpleNamespace(ask=ask, status=status))
    report = SimpleNamespace(note=notes.append, as_json=False)
    return await removal.preview(session, report, ballot.RemoveValidator(b"\xaa" * 32)), notes


async def test_unreadable_records_are_shown_and_need_confirmation_at_a_terminal(monkeypatch):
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


async def test_removing_one_of_two_validators_leaves_the_institution_in_place():
    assert await preview(None, [*VALIDATORS, {"key": "bb" * 32, "institution": MEMBER.hex()}]) == ({}, [])
