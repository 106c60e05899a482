"""Second signatures: over the very body, by who may, once."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.people import identity
from consilium.contracts.people.attestation import (
    attestation_digest,
    institution_of,
)
from consilium.testkit import contracts as w
from consilium.testkit.contracts import APP, DORA, NOBODY, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def test_every_signed_field_affects_the_attestation_digest(world: ContractHarness) -> None:
    body = care.attesting(world, witness=None)
    parts = {"chain_id": world.chain_id, "sender": SOUTH.id, "operation": "treatment.attest", "body": body}
    changed: list[dict[str, object]] = [
        {},
        {"chain_id": bytes(32)},
        {"sender": NORTH.id},
        {"operation": "treatment.end"},
        {"body": msgspec.structs.replace(body, patient=PAUL.id)},
    ]
    digests = {attestation_digest(**{**parts, **change}) for change in changed}  # type: ignore[arg-type]
    assert len(digests) == 5


def test_a_cosignature_is_invalid_for_a_changed_body(world: ContractHarness) -> None:
    body = care.attesting(world)
    for change in ({"patient": PAUL.id}, {"not_after": body.not_after - 1}, {"relationship": bytes(16)}):
        assert world.refused(SOUTH, msgspec.structs.replace(body, **change)) == "attestation.bad_signature"


def test_a_cosigner_must_be_active_and_use_its_own_key(world: ContractHarness) -> None:
    world.ok(SOUTH, identity.Suspend(DORA.id))
    body = care.attesting(world, institution=NORTH, witness=DORA)
    assert world.refused(NORTH, body) == "identity.suspended"
    unknown = care.attesting(world, witness=NOBODY)
    assert world.refused(SOUTH, unknown) == "identity.unknown"
    bare = care.attesting(world, witness=None)
    forged = w.attested(world, SOUTH, bare, "witness", PETRA, key=PAUL)
    assert world.refused(SOUTH, forged) == "identity.key_not_authorised"


def test_institution_of_returns_the_employer_or_the_institution_itself(world: ContractHarness) -> None:
    expected = {SOUTH: SOUTH.id, DORA: SOUTH.id, APP: SOUTH.id, PETRA: None, NOBODY: None}
    assert {who: institution_of(world.state, who.id) for who in expected} == expected
