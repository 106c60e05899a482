"""A town for tests of the contract: clinics and pharmacies beside the world's own, and a slip that is followed."""

from __future__ import annotations

from consilium.applications.prescription import contract
from consilium.applications.prescription.tests import cases
from consilium.testkit import contracts as w
from consilium.testkit.contracts import WEST, Actor, ContractHarness, settle as settle

CLINICS = tuple(w.actor(f"clinic {number}") for number in range(2))
PHARMACIES = tuple(w.actor(f"pharmacy {number}") for number in range(3))

FOR_EVER_MS = cases.TODAY_MS + 10_000 * cases.DAY_MS


def town(clinics: tuple[Actor, ...] = CLINICS, pharmacies: tuple[Actor, ...] = PHARMACIES) -> ContractHarness:
    """A network with these clinics and pharmacies, whom West accredited."""
    world = ContractHarness()
    for who in (*clinics, *pharmacies):
        settle(world, who)
    world.ok(WEST, *(cases.accrediting(who, "prescribe", FOR_EVER_MS) for who in clinics))
    world.ok(WEST, *(cases.accrediting(who, "dispense", FOR_EVER_MS) for who in pharmacies))
    return world


def slip_of(world: ContractHarness, number: int, slip: str = "slip") -> contract.Slip:
    """The slip as it stands under its n-th name."""
    found = contract.find(world.state, cases.name(number, slip))
    assert found is not None, number
    return found[1]
