"""The golden cases of protocol version 10, and the builders of the operations of sharing."""

from __future__ import annotations

from msgspec.structs import replace

from consilium.contracts.access import sharing
from consilium.contracts.people import choices
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, NORTH, PAUL, PETRA, SOUTH, WEST, Actor, ContractHarness
from tests.unit.contracts import care, golden_managed_cases
from tests.unit.contracts.golden_care_cases import FOUNDER, by

NOW = codec.UINT_MAX


def rule(default: choices.Default = "opt-in", *providers: Actor) -> choices.ChangeSharing:
    return choices.ChangeSharing(default, sorted(provider.id for provider in providers or (NORTH, SOUTH)))


def proposing(default: choices.Default = "opt-in", *providers: Actor) -> sharing.ProposeSharing:
    return sharing.ProposeSharing(w.some(f"proposal/{default}/{len(providers)}"), rule(default, *providers))


def agreeing(form: str = "agreement", chosen_ms: int = NOW, **fields: bool) -> sharing.Choose:
    return sharing.Choose(PETRA.id, w.some(f"form/{form}"), "agreed", chosen_ms, **fields)


def refusing(form: str = "refusal", chosen_ms: int = NOW, **fields: bool) -> sharing.Choose:
    return sharing.Choose(PETRA.id, w.some(f"form/{form}"), "refused", chosen_ms, **fields)


def countersigned(
    world: ContractHarness, choice: sharing.Choose, sender: Actor = NORTH, signer: Actor = SOUTH
) -> codec.Wire:
    return w.attested(world, sender, replace(choice, chosen_ms=world.time_ms + 1), "countersignature", signer)


def copying(
    decision: choices.Decision, recorder: Actor = SOUTH, chosen_ms: int = NOW, permits_ended_ms: int = 0
) -> sharing.CopyChoice:
    return sharing.CopyChoice(
        PETRA.id, choices.Choice(decision, "desk", recorder.id, chosen_ms, permits_ended_ms)
    )


def _found_twice(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    world.ok(NORTH, proposing())
    return FOUNDER, rule()


def _protected(body: codec.Wire):
    return lambda world: by(PETRA, body)(golden_managed_cases.protected(world))


REMOVAL = sharing.CopyChoice(PETRA.id, None)
TREATED = (SOUTH, care.attesting)
CASES = {
    "sharing.found": [
        ("two providers", lambda world: (FOUNDER, rule())),
        ("a second time", _found_twice),
        ("a patient as a provider", lambda world: (FOUNDER, rule("opt-out", PETRA))),
        ("after the genesis", by(NORTH, rule())),
    ],
    "sharing.propose": [
        ("accepted by its proposer alone", by(NORTH, proposing())),
        ("a provider that is listed twice", by(NORTH, proposing("opt-out", NORTH, NORTH))),
        ("by an institution without a validator", by(SOUTH, proposing())),
    ],
    "sharing.choose": [
        ("an agreement with her own key", by(PETRA, agreeing())),
        ("a refusal at the holder's desk", by(NORTH, refusing(ends_permits=True))),
        ("an imported agreement", by(NORTH, agreeing(chosen_ms=w.START_MS, is_imported=True))),
        ("a refusal at a treating provider", by(SOUTH, refusing(), TREATED)),
        ("an agreement at a treating provider", by(SOUTH, agreeing(), TREATED)),
        ("a refusal at a second provider", by(NORTH, refusing("second"), TREATED, (SOUTH, refusing()))),
        ("an older choice", by(NORTH, agreeing(chosen_ms=w.START_MS), (NORTH, refusing()))),
        ("a desk against her own refusal", by(NORTH, agreeing(), (PETRA, refusing()))),
        (
            "two providers against her own refusal",
            by(NORTH, lambda world: countersigned(world, agreeing()), (PETRA, refusing())),
        ),
        ("a protected wallet", _protected(agreeing())),
    ],
    "sharing.copy": [
        ("a refusal", by(NORTH, copying("refused"))),
        ("a removal", by(NORTH, REMOVAL, (NORTH, copying("refused")))),
        ("an agreement against her own refusal", by(NORTH, copying("agreed"), (PETRA, refusing()))),
        ("by another provider", by(SOUTH, copying("refused"))),
    ],
}
AMENDED = {
    "treatment.attest": [
        ("witnessed by the holder's employee", by(SOUTH, lambda world: care.attesting(world, witness=DAN))),
        ("witnessed by an authority", by(SOUTH, lambda world: care.attesting(world, witness=WEST))),
        ("by an authority", by(WEST, lambda world: care.attesting(world, institution=WEST))),
        ("by a member that is not listed", by(SOUTH, care.attesting, (NORTH, proposing("opt-in", NORTH)))),
    ],
    "treatment.end": [
        ("by the holder", by(NORTH, care.ending(), TREATED)),
        ("by another patient", by(PAUL, care.ending(), TREATED)),
    ],
    "consent.grant": [
        ("her own key permits everybody", by(PETRA, w.granting("all", None))),
        ("a protected wallet permits everybody", _protected(w.granting("all", None))),
        ("a protected wallet permits a named reader", _protected(w.granting("south", SOUTH))),
    ],
}
"""The cases of the operations that protocol version 10 changes."""
