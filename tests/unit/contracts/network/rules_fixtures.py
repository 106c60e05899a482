"""Fixtures and sample data that `test_rules.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.kernel.operation import Contract, OperationSpec, application_slot
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, SOUTH, WEST

KEYS = {who.name: w.actor(f"validator of {who.name}") for who in (NORTH, SOUTH, WEST)}


class Note(codec.Wire, frozen=True):
    number: codec.Uint


NOTES = application_slot("notes", "notes", (16,), Note, 16)


def noting(version: int) -> Contract:
    """An application that keeps a number; version 2 keeps it doubled."""

    def keep(body: Note, context: OperationContext) -> None:
        NOTES.put(context.state, Note(body.number * version), context.sender)

    return Contract("notes", (OperationSpec("notes.keep", Note, keep),), (NOTES,), version=version)
