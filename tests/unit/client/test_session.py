"""A session signs, hands in, and waits: what the ledger refused comes back as what the ledger said."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from consilium.client import rpc, session
from consilium.client.rpc import Submission
from consilium.client.session import RefusedByLedger, Session, new_id, slices
from consilium.contracts.people import identity
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.ledger.execution import ReceiptLeaf
from consilium.ledger.transaction import (
    OPERATION_BODY_BYTES_MAX,
    OPERATION_NAME_CHARS_MAX,
    OPERATIONS_MAX,
    TRANSACTION_BYTES_MAX,
    VALIDITY_MAX_MS,
    Operation,
    verify_transaction,
)
from consilium.runtime import clock
from consilium.testkit.memory.chain import START_MS, ChainHarness, enrolment, wallet_of
from consilium.testkit.memory.network import MemoryNetwork, empty_network

HARNESS = ChainHarness(1)
HOUR_MS = 3_600_000


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        yield made


class ScriptedRpc:
    """Answers as it is told, and keeps what was handed in."""

    def __init__(self, answers: list[Submission] | None = None, tip_ms: int = START_MS) -> None:
        self.answers = answers or []
        self.tip_ms = tip_ms
        self.submitted: list[bytes] = []
        self.waited: list[tuple[float, bool]] = []
        self.leaf_code = "ok"
        self.failed: int | None = None
        self.detail = ""
        self.nodes = itertools.repeat("one")
        self.base = 0
        self.unknown = "transaction.unknown"

    async def status(self) -> dict[str, Any]:
        sync = {"base_height": self.base}
        return {"tip_time_ms": self.tip_ms, "node_id": next(self.nodes), "sync": sync}

    async def transaction(self, transaction: bytes) -> rpc.Committed:
        raise Refused(self.unknown)

    async def block(self, height: int) -> Any:
        """The first one behind the snapshot came an hour after the start."""
        assert height == self.base + 1
        header = SimpleNamespace(time_ms=START_MS + HOUR_MS)
        return SimpleNamespace(block=SimpleNamespace(header=header))

    async def submit(self, transactions: list[bytes]) -> list[Submission]:
        self.submitted += transactions
        return [self.answers.pop(0) if self.answers else Submission(bytes(32), None, "")]

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> rpc.Committed:
        self.waited.append((timeout_s, certified))
        leaf = ReceiptLeaf(transaction, self.leaf_code, self.failed, [])
        return rpc.Committed(transaction, 3, 0, self.tip_ms, leaf, certified, self.detail)


class CutOff(ScriptedRpc):
    """Admits everything, and hears of a decision once others have the transaction."""

    def __init__(self) -> None:
        super().__init__()
        self.elsewhere = asyncio.Event()

    async def submit_to_all(self, transaction: bytes) -> None:
        assert transaction == self.submitted[0]
        self.elsewhere.set()

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> rpc.Committed:
        await self.elsewhere.wait()
        return await super().wait(transaction, timeout_s, certified)


def scripted(
    *answers: Submission, tip_ms: int = START_MS, wall_ms: int = START_MS
) -> tuple[Session, ScriptedRpc]:
    talk = ScriptedRpc(list(answers), tip_ms)
    made = Session(talk, HARNESS.genesis, wallet_of("somebody"), clock_ms=lambda: wall_ms)  # type: ignore[arg-type]
    return made, talk


def refused_with(code: str, retry_after_ms: int | None = None) -> Submission:
    return Submission(bytes(32), code, "because", retry_after_ms)


@pytest.fixture
def slept(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Pauses are noted, not slept."""
    pauses: list[float] = []
    sleep = asyncio.sleep

    async def note(seconds: float) -> None:
        pauses.append(seconds)
        await sleep(0)

    monkeypatch.setattr("consilium.client.session.asyncio.sleep", note)
    return pauses


OPERATION = Operation("test.one", b"")


# --- handing in -----------------------------------------------------------------------------------------------------


async def test_block_time_is_never_earlier_than_the_last_write_after_a_failover() -> None:
    made, talk = scripted(tip_ms=START_MS + HOUR_MS)
    await made.submit([OPERATION])
    talk.tip_ms = START_MS
    assert await made.tip_ms() == START_MS + HOUR_MS


async def test_a_signed_transaction_passes_node_validation() -> None:
    made, talk = scripted()
    committed = await made.submit([OPERATION], certified=True)
    (raw,) = talk.submitted
    verified = verify_transaction(raw, HARNESS.chain_id)
    assert committed.id == verified.id
    assert verified.value.sender == made.identity
    assert verified.value.operations == [OPERATION]
    assert talk.waited == [(session.COMMIT_TIMEOUT_S, True)]


async def test_every_transaction_is_unique() -> None:
    made, talk = scripted()
    await made.submit([OPERATION])
    await made.submit([OPERATION])
    one, two = (verify_transaction(raw, HARNESS.chain_id) for raw in talk.submitted)
    assert one.id != two.id
    assert len({new_id() for _ in range(100)}) == 100


@settings(max_examples=60)
@given(ahead_ms=st.integers(-(10**9), 10**9))
def test_the_expiry_stays_within_the_ledgers_limit_despite_clock_skew(ahead_ms: int) -> None:
    async def scenario() -> int:
        made, talk = scripted(wall_ms=START_MS + ahead_ms)
        await made.submit([OPERATION])
        return verify_transaction(talk.submitted[0], HARNESS.chain_id).value.valid_until

    valid_until = asyncio.run(scenario())
    assert START_MS < valid_until <= START_MS + VALIDITY_MAX_MS
    if 0 <= ahead_ms <= session.VALIDITY_MS:
        assert valid_until == START_MS + ahead_ms + session.VALIDITY_MS


async def test_a_full_mempool_is_retried_after_the_requested_delay(slept: list[float]) -> None:
    made, talk = scripted(refused_with("mempool.full", 40), refused_with("mempool.full", 80))
    await made.submit([OPERATION])
    assert slept == [0.04, 0.08]
    assert len(set(talk.submitted)) == 1  # the same transaction each time
    assert len(talk.submitted) == 3


async def test_a_retry_delay_requested_by_a_node_is_capped(slept: list[float]) -> None:
    made, _ = scripted(refused_with("mempool.full", 10**9))
    await made.submit([OPERATION])
    assert slept == [session.SUBMIT_DELAY_MAX_S]


async def test_retries_stop_if_the_mempool_stays_full(slept: list[float]) -> None:
    made, talk = scripted(*[refused_with("mempool.full", 1)] * 1_000)
    with pytest.raises(Refused) as refused:
        await made.submit([OPERATION])
    assert refused.value.code == "mempool.full"
    assert len(talk.submitted) == session.SUBMIT_RETRIES_MAX
    assert talk.waited == []


async def test_a_rejection_at_admission_is_not_retried(slept: list[float]) -> None:
    made, talk = scripted(refused_with("transaction.expired"))
    with pytest.raises(Refused) as refused:
        await made.submit([OPERATION])
    assert (refused.value.code, refused.value.detail) == ("transaction.expired", "because")
    assert not isinstance(refused.value, RefusedByLedger)  # an earlier answer may have been lost
    assert (len(talk.submitted), talk.waited) == (1, [])


async def test_a_resubmission_after_a_lost_response_waits_for_the_commit() -> None:
    made, talk = scripted(refused_with("transaction.duplicate"))
    await made.submit([OPERATION])
    assert len(talk.waited) == 1


async def test_a_saved_transaction_is_resubmitted_unchanged(slept: list[float]) -> None:
    made, talk = scripted()
    kept: list[Any] = []

    async def keep(signed: Any) -> None:
        assert talk.submitted == []
        kept.append(signed)

    first = await made.submit([OPERATION], keep=keep)
    assert await made.submit_again(kept[0]) == first
    assert talk.submitted == [kept[0].raw] * 2
    for code in (
        "transaction.expired",
        "identity.key_not_authorised",
    ):  # and what became of it the nodes know
        talk.answers = [refused_with(code)]
        assert await made.submit_again(kept[0]) == first


@pytest.mark.parametrize("said", ["rpc.timeout", "transaction.unknown", "transaction.expired"])
async def test_an_uncommitted_transaction_is_reported_as_expired_after_its_deadline(said: str) -> None:
    made, talk = scripted()
    await made.submit([OPERATION])
    signed = verify_transaction(talk.submitted[0], HARNESS.chain_id)

    async def wait(*_: Any, **__: Any) -> Any:
        raise Refused(said)

    talk.wait = wait  # type: ignore[method-assign]
    talk.tip_ms = signed.value.valid_until
    talk.answers = [refused_with("transaction.expired")]
    with pytest.raises(Refused, match=r"transaction\.expired"):
        await made.submit_again(signed)


@pytest.mark.parametrize(
    ("changed", "code"),
    [
        ({}, "transaction.expired"),
        ({"tip_ms": START_MS}, "rpc.behind"),
        ({"nodes": itertools.count()}, "rpc.behind"),
        ({"unknown": "chain.height_pruned"}, "chain.height_pruned"),
        ({"unknown": "chain.before_snapshot", "base": 7}, "chain.before_snapshot"),
    ],
)
async def test_only_a_node_with_all_blocks_can_confirm_that_a_transaction_expired(
    changed: dict[str, Any], code: str
) -> None:
    made, talk = scripted()
    await made.submit([OPERATION])
    signed = verify_transaction(talk.submitted[0], HARNESS.chain_id)

    async def wait(*_: Any, **__: Any) -> Any:
        raise Refused("rpc.timeout")

    talk.wait = wait  # type: ignore[method-assign]
    talk.tip_ms = signed.value.valid_until
    for name, value in changed.items():
        setattr(talk, name, value)
    talk.answers = [refused_with("transaction.expired")]
    with pytest.raises(Refused) as refused:
        await made.submit_again(signed)
    assert refused.value.code == code


async def test_a_node_with_an_old_enough_snapshot_can_confirm_expiry() -> None:
    made, talk = scripted(tip_ms=START_MS + 2 * HOUR_MS, wall_ms=START_MS + 2 * HOUR_MS)
    await made.submit([OPERATION])
    signed = verify_transaction(talk.submitted[0], HARNESS.chain_id)

    async def wait(*_: Any, **__: Any) -> Any:
        raise Refused("rpc.timeout")

    talk.wait = wait  # type: ignore[method-assign]
    talk.tip_ms, talk.base, talk.unknown = signed.value.valid_until, 7, "chain.before_snapshot"
    talk.answers = [refused_with("transaction.expired")]
    with pytest.raises(Refused, match=r"transaction\.expired"):
        await made.submit_again(signed)


async def test_a_committed_transaction_is_found_despite_timeouts(care: MemoryNetwork) -> None:
    kept: list[Any] = []

    async def keep(signed: Any) -> None:
        kept.append(signed)

    enrol = operation("identity.enrol", enrolment(care.harness, care.north.wallet, "patient", wallet_of("p")))
    done = await care.north.submit([enrol], certified=True, keep=keep)
    await care.pass_time(VALIDITY_MAX_MS + 1)
    care.rpc.fail["wait"] = [Refused("rpc.timeout", "a slow disk")]
    assert (await care.north.submit_again(kept[0], certified=True)).height == done.height


@pytest.mark.parametrize(("failed", "named"), [(1, "test.two"), (None, "the transaction")])
async def test_an_on_chain_rejection_reaches_the_caller(failed: int | None, named: str) -> None:
    made, talk = scripted()
    talk.leaf_code, talk.failed = "consent.unknown", failed
    with pytest.raises(RefusedByLedger) as refused:
        await made.submit([OPERATION, Operation("test.two", b"")])
    assert refused.value.code == "consent.unknown"
    assert refused.value.detail == f"the ledger refused {named}: {refused.value.entry.cause}"
    talk.detail = "at most 2"
    with pytest.raises(Refused, match=f"{named}: at most 2"):
        await made.submit([OPERATION, Operation("test.two", b"")])


async def test_a_transaction_that_every_node_would_reject_is_not_submitted() -> None:
    made, talk = scripted()
    for operations, code in (
        ([], "transaction.no_operations"),
        ([OPERATION] * (OPERATIONS_MAX + 1), "codec.oversized"),
        ([Operation("x", bytes(OPERATION_BODY_BYTES_MAX))] * 9, "codec.oversized"),
    ):
        with pytest.raises(Refused) as refused:
            await made.submit(operations)
        assert refused.value.code == code
    assert talk.submitted == []


async def test_the_ledgers_own_refusal_reaches_the_application(care: MemoryNetwork) -> None:
    patient = wallet_of("p")
    enrol = operation("identity.enrol", enrolment(care.harness, care.north.wallet, "patient", patient))
    await care.north.submit([enrol], certified=True)
    with pytest.raises(Refused) as refused:
        await care.north.submit([OPERATION])
    assert refused.value.code == "transaction.unknown_operation"
    with pytest.raises(Refused) as refused:
        await care.north.submit([enrol])
    assert refused.value.code == "identity.key_taken"
    with pytest.raises(Refused) as refused:
        await care.session(wallet_of("nobody")).submit([enrol])
    assert refused.value.code == "identity.unknown"


async def test_state_reads_return_certified_state(care: MemoryNetwork) -> None:
    known = await care.south.identity_of(care.north.identity)
    assert known.keys == [care.north.wallet.signing.public]
    assert await care.south.state(identity.IDENTITIES, bytes(16)) is None
    with pytest.raises(Refused) as refused:
        await care.south.identity_of(bytes(16))
    assert refused.value.code == "identity.unknown"


# --- slices ---------------------------------------------------------------------------------------------------------

OPERATIONS = st.builds(
    Operation,
    st.text("abc.", min_size=1, max_size=OPERATION_NAME_CHARS_MAX),
    st.integers(0, OPERATION_BODY_BYTES_MAX).map(bytes),
)


@settings(max_examples=40)
@given(
    st.one_of(
        st.lists(OPERATIONS, max_size=40),
        st.tuples(OPERATIONS, st.integers(1, 600)).map(lambda pair: [pair[0]] * pair[1]),
    )
)
def test_operations_are_split_into_transactions_in_order_and_within_limits(
    operations: list[Operation],
) -> None:
    parts = slices(operations)
    assert [one for part in parts for one in part] == operations
    assert all(parts)
    for part in parts:
        signed = HARNESS.transaction(HARNESS.wallets[0], *part)  # refuses what passes a limit
        assert len(signed.raw) <= TRANSACTION_BYTES_MAX
    for one, two in itertools.pairwise(parts):
        # No slice is cut short without need: the next operation would not have fitted, but for the spare room.
        size = sum(len(item.body) + len(item.name) for item in [*one, two[0]])
        spare = session.TRANSACTION_OVERHEAD_BYTES + session.OPERATION_OVERHEAD_BYTES * (len(one) + 1)
        assert len(one) == session.SLICE_OPERATIONS_MAX or size + spare > TRANSACTION_BYTES_MAX


def test_a_sender_that_needs_no_countersignature_can_fill_a_transaction() -> None:
    assert len(slices([OPERATION] * OPERATIONS_MAX, may_be_countersigned=False)) == 1
    assert len(slices([OPERATION] * OPERATIONS_MAX)) == 2


async def test_a_transaction_stuck_at_an_isolated_node_is_submitted_to_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(session, "UNDECIDED_S", 0.01)
    node: Any = CutOff()
    opened = Session(node, HARNESS.genesis, wallet_of("somebody"), clock_ms=lambda: START_MS)
    assert (await opened.submit([OPERATION])).height == 3


def test_a_session_uses_the_test_clock_set_in_the_environment(monkeypatch, tmp_path) -> None:
    talk = Session(ScriptedRpc(), HARNESS.genesis, wallet_of("somebody"))
    assert abs(talk.clock_ms - clock.wall_ms()) < HOUR_MS
    clock.begin_clock(tmp_path / "clock.json", talk.chain_id, clock.wall_ms() + 48 * HOUR_MS)
    monkeypatch.setenv(clock.CLOCK_VARIABLE, str(tmp_path / "clock.json"))
    assert abs(talk.clock_ms - (clock.wall_ms() + 48 * HOUR_MS)) < HOUR_MS
