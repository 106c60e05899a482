"""Fixtures and sample data that `test_records.py` shares with other test modules."""

from __future__ import annotations

import msgspec

from consilium.contracts.records import records
from consilium.testkit import contracts as w
from consilium.testkit.contracts import SOUTH, ContractHarness


def sharing(
    body: records.OpenCompartments, *, general: bool = True, **changes: object
) -> records.OpenCompartments:
    """The opening with its general compartment (or else the first of the sensitive ones) changed."""
    chosen = next(one for one in body.compartments if one.general == general)
    changed = [msgspec.structs.replace(one, **changes) if one is chosen else one for one in body.compartments]
    return msgspec.structs.replace(body, compartments=sorted(changed, key=lambda one: one.compartment))


def beginning(patient: w.Actor, label: str = "new point") -> records.BeginEpoch:
    return records.BeginEpoch(w.compartment_of(patient), [w.some_point(label)], [SOUTH.id])


class _Shared:
    """One populated world, copied for each example."""

    def __init__(self) -> None:
        self.world = ContractHarness().populate()

    def copy(self) -> ContractHarness:
        world = ContractHarness()
        world.state.values = dict(self.world.state.values)
        world.time_ms, world.height = self.world.time_ms, self.world.height
        return world


_SHARED = _Shared()
