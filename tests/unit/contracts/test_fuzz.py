"""Whatever a transaction carries, execution refuses or does it: anything else would halt every node at the same block.

Bodies are drawn from the types of all operations, and sequences of operations are run by everybody who exists, on a
world in which much has happened. Each must end in a result or in a code of the catalogue, and never in the net under
the contracts (`contract.fault`); state, events and results keep their limits, and a second run gives the same bytes.

`CONSILIUM_FUZZ_EXAMPLES` says how many examples each test looks at, for long runs.
"""

from __future__ import annotations

import hashlib
import os
import random
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from hypothesis import given, settings

from consilium.appkit import plugins
from consilium.contracts.registry import Registry
from consilium.ledger import codec
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.ledger.execution import (
    EVENT_BYTES_MAX,
    EVENT_SUBJECTS_MAX,
    OK,
    RESULT_BYTES_MAX,
    Event,
    OperationContext,
    Outcome,
    ReceiptLeaf,
    execute,
)
from consilium.ledger.state import STATE_KEY_BYTES_MAX, STATE_VALUE_BYTES_MAX, Change, MemoryState, Overlay
from consilium.ledger.transaction import (
    OPERATION_BODY_BYTES_MAX,
    Operation,
    Transaction,
    Verified,
    sign_transaction,
)
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.testkit import contracts as w
from consilium.testkit.contracts import ContractHarness
from tests.unit.contracts import (
    care,
    fuzzing,
)
from tests.unit.contracts.fuzz_fixtures import (
    EXAMPLES,
    FEW_EXAMPLES,
    SEEDS,
    SLOW,
    cases,
    crowded,
    draw,
    forget,
    lived,
    pool_of,
    signer_of,
)
from tests.unit.contracts.fuzzing import Drawing, Pool

pytestmark = pytest.mark.integration

BLOCKS = 40
TRANSACTIONS_PER_BLOCK_MAX = 8
OPERATIONS_MAX = 6
LATE_MS = codec.UINT_MAX - 30 * 60_000
"""The latest block time of a run: no sum with a transaction's validity may pass what a wire integer holds."""
STEPS_MS = (1, 1_000, 1_000, 60_000, 60_000, 600_000, care.HOUR_MS, 4 * care.HOUR_MS, w.DAY_MS, 4 * w.DAY_MS)


SUBJECTS = (None, *plugins.names())
"""The shared contracts, and each application on a world of its own: a new one changes nothing of what others draw."""


def operations_of(application: str | None) -> list[str]:
    """The names of an application's operations, or of the shared ones."""
    known = plugins.registry().operations
    if application is not None:
        return sorted(name for name in known if name.startswith(f"{application}."))
    return sorted(name for name in known if name.partition(".")[0] not in plugins.names())


# --- what must hold -------------------------------------------------------------------------------------------------


def check_code(code: str, time_ms: int) -> None:
    assert code in CATALOGUE, code
    # At the end of time, a sum passes what a wire integer holds. No primary can bring a network there.
    assert code != "contract.fault" or time_ms >= LATE_MS


def check_changes(registry: Registry, changes: list[Change]) -> None:
    assert [key for key, _ in changes] == sorted({key for key, _ in changes})
    for key, value in changes:
        slot = registry.slot_of(key)
        assert slot is not None
        assert len(key) == len(slot.prefix) + sum(slot.parts) <= STATE_KEY_BYTES_MAX
        if value is not None:
            assert len(value) <= slot.bytes_max <= STATE_VALUE_BYTES_MAX
            assert codec.encode(slot.decode(value)) == value


def check_events(registry: Registry, events: tuple[Event, ...] | list[Event]) -> None:
    for event in events:
        assert codec.decode(codec.encode(event), Event, 64 * 1024) == event
        assert 0 < len(event.subjects) <= EVENT_SUBJECTS_MAX
        codec.decode(event.data, registry.events[event.kind].data, EVENT_BYTES_MAX)


def check_memory(registry: Registry) -> None:
    """What a slot remembers decoded is still what its bytes say: no handler changed a value that it was given."""
    for slot in registry.slots.values():
        for raw, value in slot.memory.items():
            assert codec.encode(value) == raw


# --- one operation --------------------------------------------------------------------------------------------------


def run_one(name: str, rng: random.Random, pool: Pool, world: ContractHarness | None = None) -> str:
    """One drawn operation, on the world in which much has happened or another; returns its code."""
    world = world or lived()
    time_ms = world.time_ms + rng.choice(STEPS_MS)
    if rng.random() < 0.05:
        time_ms = LATE_MS
    sender, operation = draw(rng, name, pool, world.state, world.chain_id, time_ms)
    signer = signer_of(rng, sender, world.state)
    context = OperationContext(
        Overlay(world.state),
        0 if world.registry.operations[name].founding and rng.random() < 0.8 else world.height + 1,
        time_ms,
        world.chain_id,
        sender,
        signer.public,
        w.some("fuzz transaction", 32),
        rng.choice((0, 1, 255)),
        validators=world.validators,
        ancestor=world.ancestor,
    )
    return perform(operation, context)


def run_golden(name: str, rng: random.Random, pool: Pool) -> str:
    """A golden case with fields changed, on the very state that it was made for; returns its code."""
    case = rng.choice(cases(name))
    state = MemoryState({bytes.fromhex(key): bytes.fromhex(value) for key, value in case["pre"].items()})
    body = codec.decode(bytes.fromhex(case["body"]), lived().registry.operations[name].body, 1 << 20)
    sender = bytes.fromhex(case["sender"])
    chain_id = bytes.fromhex(case["chain_id"])
    if rng.random() < 0.9:
        body = Drawing(rng, pool, case["time_ms"]).changed(body)
    body = fuzzing.mended(body, name, sender, chain_id, state, rng, pool.registry)
    context = OperationContext(
        Overlay(state),
        case["height"],
        case["time_ms"],
        chain_id,
        sender,
        bytes.fromhex(case["key"]),
        bytes.fromhex(case["transaction"]),
        case["index"],
        validators=ValidatorSet(
            [Validator(bytes.fromhex(key), bytes.fromhex(of)) for key, of in case["validators"]]
        )
        if "validators" in case
        else lived().validators,
        ancestor=lambda height: w.some(f"block/{height}", 32),
    )
    return perform(Operation(name, codec.encode(body)[:OPERATION_BODY_BYTES_MAX]), context)


def perform(operation: Operation, context: OperationContext) -> str:
    """Run it and look at everything that it did; returns "ok", or the code of the refusal."""
    registry = lived().registry
    spec = registry.operations[operation.name]
    try:
        result = registry.run(operation, context)
    except Refused as refusal:
        check_code(refusal.code, context.time_ms)
        return refusal.code
    assert len(result) <= RESULT_BYTES_MAX
    if spec.result is None:
        assert result == b""
    else:
        codec.decode(result, spec.result, RESULT_BYTES_MAX)
    check_changes(registry, context.state.changes())
    check_events(registry, context.events)
    return OK


@pytest.mark.extended
@pytest.mark.parametrize("application", SUBJECTS)
@SLOW
@given(SEEDS)
def test_every_fuzzed_operation_succeeds_or_is_rejected(application: str | None, seed: int) -> None:
    world = lived(application)
    pool = pool_of(world)
    for name in operations_of(application):
        run_one(name, random.Random(f"{name}/{seed}"), pool, world)
        run_golden(name, random.Random(f"{name}/{seed}"), pool)
    check_memory(world.registry)


@pytest.mark.extended
@pytest.mark.parametrize("application", SUBJECTS)
@SLOW
@given(SEEDS)
def test_adding_to_a_full_list_is_rejected(application: str | None, seed: int) -> None:
    pool = pool_of(lived(application))
    for name in operations_of(application):
        for room in (0, 1):
            run_one(name, random.Random(f"{name}/{seed}"), pool, crowded(room, application))


# --- sequences ------------------------------------------------------------------------------------------------------


class Run:
    """A chain of blocks drawn from one number, on a copy of the world."""

    def __init__(self, seed: int, application: str | None = None) -> None:
        self.rng = random.Random(f"{application}/{seed}")
        self.names = [*operations_of(None), *(operations_of(application) * 4 if application else ())]
        origin = lived(application)
        self.registry = plugins.registry()
        forget(self.registry)
        self.state = MemoryState(dict(origin.state.values))
        self.chain_id = origin.chain_id
        self.time_ms, self.height = origin.time_ms, origin.height
        self.validators = origin.validators
        self.pool = pool_of(origin)
        self.codes: Counter[tuple[str, str]] = Counter()

    def transactions(self) -> list[Verified[Transaction]]:
        found = []
        for _ in range(self.rng.randint(1, TRANSACTIONS_PER_BLOCK_MAX)):
            made = self._transaction()
            if made is not None:
                found += [made] * (2 if self.rng.random() < 0.03 else 1)
        return found

    def _transaction(self) -> Verified[Transaction] | None:
        rng = self.rng
        names = self.names
        sender, first = self._draw(rng.choice(names))
        operations = [first]
        for _ in range(rng.choice((0, 0, 0, 0, 0, 0, 1, 2, OPERATIONS_MAX - 1))):
            name = first.name if rng.random() < 0.5 else rng.choice(names)
            operations.append(self._draw(name, sender)[1])
        key = signer_of(rng, sender, self.state)
        if rng.random() < 0.02:
            operations.append(Operation("records.shred", b""))
        try:
            return sign_transaction(
                key,
                chain_id=self.chain_id,
                sender=sender,
                nonce=rng.randbytes(16),
                valid_until=self.time_ms + rng.choice((*[60_000] * 30, 0, 601_000)),
                operations=operations,
            )
        except Refused:
            return None  # longer than a transaction may be: it never reaches execution

    def _draw(self, name: str, by: bytes | None = None) -> tuple[bytes, Operation]:
        return draw(self.rng, name, self.pool, self.state, self.chain_id, self.time_ms, by)

    def ancestor(self, height: int) -> bytes | None:
        return w.some(f"block/{height}", 32) if 0 <= height < self.height else None

    def execute(self, registry: Registry, transactions: list[Verified[Transaction]]) -> Outcome:
        return execute(
            chain_id=self.chain_id,
            height=self.height,
            time_ms=self.time_ms,
            transactions=transactions,
            state=self.state,
            seen=frozenset(),
            contracts=registry,
            validators=self.validators,
            ancestor=self.ancestor,
        )

    def block(self) -> Outcome:
        """One more block, executed twice: the second time with nothing remembered."""
        self.height += 1
        self.time_ms = min(LATE_MS, self.time_ms + self.rng.choice(STEPS_MS))
        if self.rng.random() < 0.001:
            self.time_ms = LATE_MS
        transactions = self.transactions()
        outcome = self.execute(self.registry, transactions)
        check_memory(self.registry)
        forget(self.registry)
        again = self.execute(Registry(self.registry.contracts), transactions)
        assert (again.receipts_root, again.changes) == (outcome.receipts_root, outcome.changes)
        assert again.events == outcome.events
        assert again.next_validators == outcome.next_validators
        self._check(outcome)
        self.state.apply(outcome.changes)
        self.pool.learn(outcome.changes)
        self.validators = outcome.next_validators
        return outcome

    def _check(self, outcome: Outcome) -> None:
        check_changes(self.registry, outcome.changes)
        check_events(self.registry, outcome.events)
        for _, code in outcome.skipped:
            check_code(code, self.time_ms)
        for raw, transaction in zip(outcome.leaves, outcome.transactions, strict=True):
            leaf = codec.decode(raw, ReceiptLeaf, 8 << 20)
            names = [one.name for one in transaction.value.operations]
            if leaf.code == OK:
                assert len(leaf.results) == len(names)
                self.codes.update((name, OK) for name in names)
            else:
                check_code(leaf.code, self.time_ms)
                assert leaf.failed is not None
                assert leaf.results == []
                self.codes[names[leaf.failed], leaf.code] += 1


@pytest.mark.extended
@pytest.mark.parametrize("application", SUBJECTS)
@pytest.mark.parametrize("examples", [FEW_EXAMPLES, pytest.param(EXAMPLES, marks=pytest.mark.soak)])
def test_operation_sequences_succeed_or_are_rejected_deterministically(
    application: str | None, examples: int
) -> None:
    @settings(max_examples=examples)
    @given(SEEDS)
    def check(seed: int) -> None:
        run = Run(seed, application)
        for _ in range(BLOCKS):
            run.block()

    check()


def digest_of_a_run(seed: int) -> str:
    """Everything that a run decided, as one digest: what a process with another hash seed must find as well."""
    run = Run(seed)
    hasher = hashlib.sha256()
    for _ in range(BLOCKS):
        outcome = run.block()
        hasher.update(outcome.receipts_root)
        hasher.update(codec.encode([list(change) for change in outcome.changes]))
        hasher.update(codec.encode([event.data for event in outcome.events]))
        hasher.update(outcome.next_validators.hash)
    return hasher.hexdigest()


@pytest.mark.extended
def test_execution_results_do_not_depend_on_the_python_hash_seed() -> None:
    module = "tests.unit.contracts.test_fuzz"
    program = f"import {module} as fuzz; print(fuzz.digest_of_a_run(7))"
    found = [digest_of_a_run(7)]
    for hash_seed in ("1", "4242"):
        done = subprocess.run(
            [sys.executable, "-c", program],
            cwd=Path(__file__).resolve().parents[3],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            timeout=300,
            check=True,
        )
        found.append(done.stdout.strip())
    assert len({*found}) == 1


@pytest.mark.parametrize("application", SUBJECTS)
def test_the_fuzzer_reaches_every_operation(application: str | None) -> None:
    """A fuzzer whose every draw is refused at the door would show nothing."""
    world = lived(application)
    pool = pool_of(world)

    def is_done(name: str, seed: int) -> bool:
        return any(one(name, random.Random(f"{name}/{seed}"), pool, world) == OK for one in (run_one, golden))

    def golden(name: str, rng: random.Random, pool: Pool, world: ContractHarness) -> str:
        return run_golden(name, rng, pool)

    never = [
        name for name in operations_of(application) if not any(is_done(name, seed) for seed in range(300))
    ]
    assert never == []
