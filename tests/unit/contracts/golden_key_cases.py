"""The golden cases of the `keys` contract, and the builders of its operations."""

from __future__ import annotations

from consilium.contracts.network import ballot, key_switch, key_votes, renewal
from consilium.contracts.records import records
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, Actor, ContractHarness

NEW = w.actor("new keys")


def replacing(new: Actor = NEW) -> renewal.ReplaceKeys:
    return renewal.ReplaceKeys(new.encryption_key, w.some_point(f"point/{new.name}"))


def proposing(change: ballot.KeyChange, label: str = "keys") -> renewal.ProposeKeyChange:
    return renewal.ProposeKeyChange(w.some(f"proposal/{label}"), change)


def next_epoch(compartment: bytes, number: int = 1, custodians=(NORTH, SOUTH), threshold: int = 2):
    points = [w.some_point(f"renewed/{number}/{index}") for index in range(threshold)]
    return renewal.NextEpoch(number, records.BeginEpoch(compartment, points, [one.id for one in custodians]))


def beginning(
    *epochs: renewal.NextEpoch, exposed: Actor = NORTH, patient: Actor = PETRA
) -> renewal.BeginEpochs:
    return renewal.BeginEpochs(
        exposed.id, patient.id, list(epochs) or [next_epoch(w.compartment_of(patient))]
    )


def replacing_patient(world: ContractHarness, manager: Actor, *epochs, old: Actor = PETRA, new: Actor = NEW):
    named = {
        "patient": PETRA.id,
        "key": new.key.public,
        "encryption_key": new.encryption_key,
        "epochs": list(epochs),
    }
    digest = renewal.patient_digest(chain_id=world.chain_id, manager=manager.id, **named)
    return renewal.ReplacePatientKeys(
        **named,
        old_key=old.key.public,
        old_signature=old.key.sign(digest),
        new_signature=new.key.sign(digest),
    )


def replacing_validator(world: ContractHarness, institution: Actor, old: Actor, new: Actor = NEW):
    named = {"institution": institution.id, "old": old.key.public, "new": new.key.public}
    digest = key_switch.replacement_digest(chain_id=world.chain_id, **named)
    return ballot.ReplaceValidator(**named, proof=new.key.sign(digest))


def restoring(world: ContractHarness, institution: Actor, new: Actor = NEW) -> ballot.RestoreKeys:
    keys = replacing(new)
    named = {"key": new.key.public, "encryption_key": keys.encryption_key, "author_point": keys.author_point}
    digest = key_votes.restoration_digest(chain_id=world.chain_id, institution=institution.id, **named)
    return ballot.RestoreKeys(institution.id, **named, proof=new.key.sign(digest))


def authorise(world: ContractHarness, renewer: Actor) -> None:
    """Let the only validator, NORTH, vote that `renewer` renews what NORTH held."""
    if renewer is NORTH:
        world.ok(NORTH, replacing(w.actor("north's second keys")))
    world.ok(NORTH, proposing(ballot.RenewKeys(NORTH.id, renewer.id), f"renewal by {renewer.name}"))


def _by(sender: Actor, make, renewer: Actor | None = None):
    def prepare(world: ContractHarness):
        if renewer is not None:
            authorise(world, renewer)
        return sender.id, make(world)

    return prepare


_GENERAL = w.compartment_of(PETRA)
_AT_SOUTH = next_epoch(_GENERAL, custodians=[SOUTH], threshold=1)

CASES = {
    "keys.replace": [
        ("an institution", _by(NORTH, lambda world: replacing())),
        ("the same keys", _by(NORTH, lambda world: replacing(NORTH))),
        ("a patient", _by(PETRA, lambda world: replacing())),
    ],
    "keys.propose": [
        ("a successor", _by(NORTH, lambda world: proposing(ballot.RenewKeys(NORTH.id, SOUTH.id)))),
        ("with stolen keys", _by(NORTH, lambda world: proposing(ballot.RenewKeys(NORTH.id, NORTH.id)))),
        ("a lost node key", _by(NORTH, lambda world: proposing(replacing_validator(world, NORTH, NORTH)))),
        ("a restoration", _by(NORTH, lambda world: proposing(restoring(world, SOUTH)))),
    ],
    "keys.begin_epochs": [
        ("after a theft", _by(NORTH, lambda world: beginning(), NORTH)),
        ("after a departure", _by(SOUTH, lambda world: beginning(_AT_SOUTH), SOUTH)),
        ("without a vote", _by(NORTH, lambda world: beginning())),
    ],
    "keys.replace_patient": [
        ("by the manager", _by(NORTH, lambda world: replacing_patient(world, NORTH, next_epoch(_GENERAL)))),
        ("by its successor", _by(SOUTH, lambda world: replacing_patient(world, SOUTH, _AT_SOUTH), SOUTH)),
        ("by another institution", _by(SOUTH, lambda world: replacing_patient(world, SOUTH))),
    ],
}
