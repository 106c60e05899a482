"""Weights tell what operations cost: every node can afford a block that keeps its weight, whatever is in it.

Cost is counted, not timed, so that a loaded machine finds the same: calls of the interpreter, signatures and points,
bytes decoded and hashed, entries written, each with the microseconds that it was measured at. What is counted of the
fuzzer's bodies, on a world in which much has happened and on one whose lists are full, stays within FACTOR of what the
operation weighs.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, Final

import pytest
from hypothesis import given, settings

from consilium.appkit import plugins
from consilium.contracts.access.consent import (
    CONSENTS_PER_GRANTEE_MAX,
    GrantConsent,
)
from consilium.contracts.access.disclosures import (
    ATTESTATIONS_MAX,
    AttestedRelease,
    AttestReleases,
)
from consilium.contracts.erasure import erasure
from consilium.contracts.erasure.erasure_types import RECORDS_PER_ERASURE_MAX
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.classes import CLASSES
from consilium.contracts.people import teams
from consilium.contracts.registry import operation
from consilium.ledger import compiled
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import Overlay
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, OPERATIONS_MAX, Operation
from consilium.ledger.weight import BATCH_WEIGHT_MAX, BLOCK_WEIGHT_MAX, TRANSACTION_WEIGHT_MAX
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PETRA, SOUTH, Actor, ContractHarness, some
from tests.unit.contracts import care, golden_erasure_cases
from tests.unit.contracts.fuzz_fixtures import (
    EXAMPLES,
    FEW_EXAMPLES,
    SEEDS,
    crowded,
    draw,
    forget,
    lived,
    pool_of,
    signer_of,
)

pytestmark = pytest.mark.integration

FACTOR: Final = 2
"""So much more than its weight an operation may cost: a block of BLOCK_WEIGHT_MAX so many times a second."""
CALL_US: Final = 0.12
SIGNATURE_US: Final = 45
POINT_US: Final = 32
SUM_US: Final = 13
MULTIPLE_US: Final = 80
"""Of points that were checked."""
WRITE_US: Final = 15
"""Of one entry, in the trie and in the store."""
BYTES_US: Final = 250
"""So many bytes of state are decoded, or encoded, in a microsecond."""
REGISTRY = plugins.registry()


class Counted(Overlay):
    """Counts what is read and written through it."""

    __slots__ = ("bytes", "writes")

    def __init__(self, base: Any) -> None:
        super().__init__(base)
        self.bytes = self.writes = 0

    def get(self, key: bytes) -> bytes | None:
        value = super().get(key)
        self.bytes += len(value or b"")
        return value

    def put(self, key: bytes, value: bytes) -> None:
        self.writes += 1
        self.bytes += len(value)
        super().put(key, value)


def cost_us(run: Callable[[], object], state: Counted) -> float:
    """Of one operation."""
    calls = signatures = points = sums = multiples = 0

    def note(frame: FrameType, event: str, argument: Any) -> None:
        nonlocal calls, signatures, points, sums, multiples
        if event in ("call", "c_call"):
            calls += 1
            name = frame.f_code.co_name if event == "call" else ""
            signatures += name == "crypto_sign_open"
            points += name == "crypto_core_ed25519_is_valid_point"
            sums += name == "crypto_core_ed25519_add"
            multiples += name == "crypto_scalarmult_ed25519_noclamp"

    # Weights must cover a node that verifies with libsodium, whose calls `note` counts.
    verifier, compiled.verifier = compiled.verifier, None
    sys.setprofile(note)
    try:
        run()
    except Refused:
        pass
    finally:
        sys.setprofile(None)
        compiled.verifier = verifier
    crypto = signatures * SIGNATURE_US + points * POINT_US + sums * SUM_US + multiples * MULTIPLE_US
    return calls * CALL_US + crypto + state.writes * WRITE_US + state.bytes / BYTES_US


def check(body: Operation, context: OperationContext) -> float:
    """That an operation costs what it weighs. Returns its cost."""
    state = context.state
    assert isinstance(state, Counted)
    forget(REGISTRY)
    context.weight = REGISTRY.weight(body)
    cost = cost_us(lambda: REGISTRY.run(body, context), state)
    assert cost <= FACTOR * context.weight, (body.name, cost, context.weight)
    return cost


def context_of(
    world: ContractHarness, sender: bytes, key: bytes, time_ms: int, height: int
) -> OperationContext:
    return OperationContext(
        Counted(world.state),
        height,
        time_ms,
        world.chain_id,
        sender,
        key,
        some("weighed transaction", 32),
        1,
        validators=world.validators,
        ancestor=world.ancestor,
    )


@pytest.mark.extended
@pytest.mark.parametrize("examples", [FEW_EXAMPLES, pytest.param(EXAMPLES, marks=pytest.mark.soak)])
def test_no_generated_operation_costs_more_than_its_weight(examples: int) -> None:
    @settings(max_examples=examples)
    @given(SEEDS)
    def check_seed(seed: int) -> None:
        check_generated_operations(seed)

    check_seed()


def check_generated_operations(seed: int) -> None:
    pool = pool_of(lived())
    for number, name in enumerate(sorted(REGISTRY.operations)):
        for world in (lived(), crowded(0), crowded(1)):
            rng = random.Random(seed * 1_000 + number)
            sender, drawn = draw(rng, name, pool, world.state, world.chain_id, world.time_ms + 1)
            key = signer_of(rng, sender, world.state).public
            height = 0 if REGISTRY.operations[name].founding else world.height + 1
            check(drawn, context_of(world, sender, key, world.time_ms + 1, height))


# --- what the fuzzer does not find: the largest of each kind ---------------------------------------------------------


def by(world: ContractHarness, who: Actor) -> OperationContext:
    return context_of(world, who.id, who.key.public, world.time_ms + 1, world.height + 1)


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def test_weight_covers_a_request_with_the_maximum_number_of_consents(world: ContractHarness) -> None:
    parties = [some(f"team/{number}") for number in range(teams.TEAMS_PER_MEMBER_MAX)]
    for team in parties:
        world.ok(SOUTH, care.forming(team=team), teams.AdmitMember(team, DORA.id))
    for party in (*parties, DORA.id, SOUTH.id, None):
        name = (party or b"everybody").hex()
        world.ok(
            PETRA,
            *(
                GrantConsent(some(f"{name}/{number}"), PETRA.id, [w.provision(party)], None)
                for number in range(CONSENTS_PER_GRANTEE_MAX)
            ),
        )
    asked = w.asking(compartments=[w.compartment_of(PETRA, code) for code in CLASSES])
    context = by(world, DORA)
    cost = check(operation("access.request", asked), context)
    consents = (len(parties) + 3) * CONSENTS_PER_GRANTEE_MAX * len(CLASSES)
    assert context.weight >= consents * weights.CONSENT
    assert cost >= context.weight / (5 * FACTOR)  # what state adds is counted as what it is, not for fear


def test_weight_covers_attesting_the_maximum_number_of_releases(world: ContractHarness) -> None:
    world.ok(NORTH, w.anchoring("r", PETRA))
    world.ok(PETRA, w.granting("c", SOUTH))
    asked = []
    for _ in range(ATTESTATIONS_MAX):
        signed = world.sign(SOUTH, w.asking(compartments=[w.compartment_of(PETRA)]))
        world.block([signed])
        asked.append(signed.id)
    releases = [AttestedRelease(one, 0, 0, 0, 1, world.time_ms) for one in asked]
    context = by(world, NORTH)
    check(operation("disclosure.attest", AttestReleases(releases)), context)
    assert len(context.state.changes()) > ATTESTATIONS_MAX


def test_weight_covers_erasing_the_maximum_number_of_records(world: ContractHarness) -> None:
    named = []
    for number in range(RECORDS_PER_ERASURE_MAX):
        body = w.anchoring(f"r{number}", PETRA, bundle=f"b{number}", classes=(1, 3, 6))
        world.ok(SOUTH, body)
        named.append(body.record)
    order = golden_erasure_cases.erasing("many", records=named)
    context = by(world, PETRA)
    check(operation("erasure.request", order), context)
    assert len(context.state.changes()) > RECORDS_PER_ERASURE_MAX
    assert context.weight >= RECORDS_PER_ERASURE_MAX * weights.ERASED_RECORD


# --- the limits fit each other --------------------------------------------------------------------------------------


def test_every_operation_fits_into_a_transaction_whatever_its_length() -> None:
    for name in REGISTRY.operations:
        assert REGISTRY.weight(Operation(name, bytes(OPERATION_BODY_BYTES_MAX))) <= TRANSACTION_WEIGHT_MAX


def test_a_full_transaction_of_records_is_within_the_weight_limit() -> None:
    one = operation("records.anchor", w.anchoring("r", PETRA))
    assert REGISTRY.weight(one) * OPERATIONS_MAX <= TRANSACTION_WEIGHT_MAX


def test_the_contracts_per_transaction_limits_fit_the_weight_limit() -> None:
    most = (teams.TEAMS_PER_MEMBER_MAX + 3) * CONSENTS_PER_GRANTEE_MAX * len(CLASSES)
    assert most * weights.CONSENT < TRANSACTION_WEIGHT_MAX // 2
    assert erasure.EPOCHS_PER_ERASURE_MAX * weights.ERASED_EPOCH < TRANSACTION_WEIGHT_MAX // 2


def test_weight_limits_fit_several_transactions_per_batch_and_batches_per_block() -> None:
    assert 2 * TRANSACTION_WEIGHT_MAX <= BATCH_WEIGHT_MAX
    assert 4 * BATCH_WEIGHT_MAX <= BLOCK_WEIGHT_MAX


def test_an_unknown_operation_has_minimal_weight() -> None:
    assert 0 < REGISTRY.weight(Operation("no.such", bytes(16_000))) < 100


def test_a_genesis_document_has_no_weight_limit(world: ContractHarness) -> None:
    context = context_of(world, SOUTH.id, SOUTH.key.public, world.time_ms, 0)
    context.charge(10 * BLOCK_WEIGHT_MAX)
    with pytest.raises(Refused) as refused:
        by(world, SOUTH).charge(TRANSACTION_WEIGHT_MAX + 1)
    assert refused.value.code == "transaction.too_heavy"
