"""Bodies of vaccinations for tests, the cases of their golden files, and what happened in a world that was lived in.

West lets North vaccinate."""

from __future__ import annotations

from consilium.applications.vaccination import contract
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

CALLED = "North Hospital"


def key(label: str = "certificate") -> bytes:
    return w.actor(label).key.public


def permitting(who: Actor = NORTH, days: int = 365, called: str = CALLED) -> contract.Permit:
    return contract.Permit(who.id, called, START_MS + days * DAY_MS)


def certifying(label: str = "certificate", root: str = "root") -> contract.Certify:
    return contract.Certify(key(label), some(root, 32))


def correcting(old: str = "certificate", new: str = "certificate", root: str = "other") -> contract.Correct:
    return contract.Correct(key(old), key(new), some(root, 32))


def withdrawing(label: str = "certificate") -> contract.Withdraw:
    return contract.Withdraw(key(label))


PERMITTED: tuple[Actor, Body] = (WEST, permitting())
CERTIFIED: tuple[Actor, Body] = (NORTH, certifying())
READY = (PERMITTED, CERTIFIED)


def live(world: ContractHarness) -> None:
    """One certificate stands, one was corrected, and one was taken back."""
    others = [(NORTH, certifying(one)) for one in ("wrong", "another")]
    for who, body in (
        *READY,
        *others,
        (NORTH, correcting("wrong", "right")),
        (NORTH, withdrawing("another")),
    ):
        world.ok(who, body)  # type: ignore[arg-type]


def _after(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


CASES: dict[str, list[Case]] = {
    "vaccination.permit": [
        ("by an issuer", by(WEST, permitting())),
        ("taken back", by(WEST, permitting(days=-1), PERMITTED)),
        ("by who is no issuer", by(NORTH, permitting(SOUTH))),
        ("to the issuer itself", by(WEST, permitting(WEST))),
        ("to a patient", by(WEST, permitting(PETRA))),
    ],
    "vaccination.certify": [
        ("by who may", by(NORTH, certifying(), PERMITTED)),
        ("by who may not", by(SOUTH, certifying(), PERMITTED)),
        ("by who may no more", _after(365, by(NORTH, certifying(), PERMITTED))),
        ("a second time", by(NORTH, certifying(root="other"), *READY)),
        ("again, after it was taken back", by(NORTH, certifying(), *READY, (NORTH, withdrawing()))),
        (
            "again, after it was corrected",
            by(NORTH, certifying(), *READY, (NORTH, correcting(new="right"))),
        ),
    ],
    "vaccination.correct": [
        ("of the same vaccination", by(NORTH, correcting(), *READY)),
        ("of another vaccination", by(NORTH, correcting(new="right"), *READY)),
        (
            "back to what was right",
            by(NORTH, correcting("right", "certificate"), *READY, (NORTH, correcting(new="right"))),
        ),
        (
            "into one that stands",
            by(NORTH, correcting(new="right"), *READY, (NORTH, certifying("right"))),
        ),
        ("of another institution", by(SOUTH, correcting(), *READY, (WEST, permitting(SOUTH)))),
        ("of one that was taken back", by(NORTH, correcting(), *READY, (NORTH, withdrawing()))),
    ],
    "vaccination.withdraw": [
        ("by its institution", by(NORTH, withdrawing(), *READY)),
        ("by one that may vaccinate no more", _after(365, by(NORTH, withdrawing(), *READY))),
        ("by another", by(SOUTH, withdrawing(), *READY)),
        ("a second time", by(NORTH, withdrawing(), *READY, (NORTH, withdrawing()))),
    ],
}
