"""The golden cases of federation, and a link for the fuzzer."""

from __future__ import annotations

from consilium.applications.federation import contract
from consilium.applications.federation.tests.remote import CHAIN_ID, HOSPITAL, READER, Remote, linked
from consilium.testkit.contracts import DAY_MS, NORTH, PETRA, SOUTH, ContractHarness, actor, granting, some
from tests.unit.contracts.golden_care_cases import Case, by

ENDING = contract.End(CHAIN_ID)
INTRODUCING = contract.Introduce(PETRA.id, some("name", 32))


def live(world: ContractHarness) -> None:
    """Link a network, and admit one of its practitioners."""
    world.ok(NORTH, linked(world).admitting())


def _after_a_change(world):
    remote = linked(world)
    remote.replace_validator(0, "new validator")
    return remote.following()


def _forged(world):
    linked(world)
    forger = Remote(world, [actor("forger")])
    forger.height = 99
    return forger.following()


def _same_header_twice(world):
    body = linked(world).freezing()
    return contract.Freeze(CHAIN_ID, body.first, body.first)


def _introducing(has_consent):
    def prepare(world):
        live(world)
        if has_consent:
            world.ok(PETRA, granting("abroad", HOSPITAL))
        return READER, INTRODUCING

    return prepare


CASES: dict[str, list[Case]] = {
    "federation.recognise": [
        ("by the only validator", by(NORTH, lambda world: Remote(world).recognising())),
        ("by an institution without a validator", by(SOUTH, lambda world: Remote(world).recognising())),
    ],
    "federation.end": [
        ("of a link", by(NORTH, ENDING, (NORTH, lambda world: Remote(world).recognising()))),
        ("of an unknown network", by(NORTH, ENDING)),
    ],
    "federation.follow": [
        ("across a validator set change", by(SOUTH, _after_a_change)),
        ("with a forged header", by(SOUTH, _forged)),
    ],
    "federation.freeze": [
        ("with a fork", by(SOUTH, lambda world: linked(world).freezing())),
        ("with the same header twice", by(SOUTH, _same_header_twice)),
    ],
    "federation.admit": [
        ("of a licensed practitioner", by(NORTH, lambda world: linked(world).admitting())),
        (
            "with an old proof",
            by(
                NORTH,
                lambda world: (remote := linked(world)).admitting(
                    proof=remote.licence_proof(ahead_ms=-DAY_MS)
                ),
            ),
        ),
    ],
    "federation.introduce": [("with consent", _introducing(True)), ("without consent", _introducing(False))],
}
