"""Submit home users' signed operations as transactions of this node's institution.

A user without an identity signs with a separate key (`contracts.people.carried`). The node checks the signatures
and that the operation types may be relayed. It then does a dry run, because a rejected transaction stays on the
chain forever, and submits them.

For several minutes, the same operations produce the same transaction at every node with this wallet, so retries are
idempotent without stored state. If the ledger rejects operations because they were already executed, the node finds
and returns that earlier transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

from consilium.client.operations.identity.carried import Carried, require_signed
from consilium.client.rpc import Committed
from consilium.client.wallet import Wallet
from consilium.client.wallet.key_choice import transaction_key
from consilium.config.sections.services import CarryingSection
from consilium.contracts.people.carried import CarriedAct
from consilium.contracts.registry import Registry
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused, refused_by_others
from consilium.ledger.execution import LEAF_BYTES_MAX, OK, ReceiptLeaf
from consilium.ledger.transaction import (
    OPERATION_BODY_BYTES_MAX,
    TRANSACTION_VERSION,
    Operation,
    Transaction,
    Verified,
    sign_transaction,
    transaction_id,
)
from consilium.node.consensus.executor import Executor
from consilium.node.services.relay.api import RelayedOperation
from consilium.node.services.submitter import TransactionAdmission
from consilium.runtime.cache import BoundedCache
from consilium.runtime.rate_limit import RateLimiter
from consilium.runtime.retry import RetryLater
from consilium.runtime.threads import Bulkhead

SPAN_MS: Final = 4 * 60 * 1000
"""The period within which the same operations produce the same transaction.

The transaction is valid for one to two periods, which is less than ten minutes.
"""
AHEAD_MS_MAX: Final = 2 * 60 * 1000
"""How far ahead of an idle chain's block time the node may date a transaction.

The ledger rejects a transaction that is valid for more than ten minutes ahead.
"""
SPANS_BACK_MAX: Final = 360
"""The number of periods (one day) that are searched for an earlier submission."""
ANSWER_S: Final = 15.0
"""The wait for a commit, shorter than a forwarding node's timeout. A retry waits for the same transaction."""
UNDECIDED_MAX: Final = 4_096
NONCE_BYTES: Final = 16
CARRYING: Final = "carrying"
"""The name of the thread pool for signature checks and dry runs."""

_REQUEST: Final = Tag("consilium/carrying/1")


class Ledger(TransactionAdmission, Protocol):
    """Admits transactions and looks up their outcomes."""

    async def transaction(self, transaction: bytes) -> Committed: ...


class RelayService:
    """The relay service, which is disabled without a wallet. `rules` returns the active contracts."""

    def __init__(
        self,
        section: CarryingSection,
        *,
        wallet: Wallet | None,
        executor: Executor,
        rules: Callable[[], Registry],
        ledger: Ledger,
        clock_ms: Callable[[], int],
    ) -> None:
        self._wallet = wallet if section.hands_in else None
        self._disabled_reason = (
            "its operator has disabled relaying" if wallet is not None else "it has no wallet"
        )
        self._executor = executor
        self._rules = rules
        self._ledger = ledger
        self._clock_ms = clock_ms
        self._key_limiter = RateLimiter(section.key_acts_per_minute)
        self._total_limiter = RateLimiter(section.acts_per_minute)
        self._search_limiter = RateLimiter(section.acts_per_minute)
        """Limits searches for earlier transactions, which cost ten dry runs each and can be triggered with made-up
        keys.
        """
        self._threads = Bulkhead(CARRYING, "rpc.busy")
        self._undecided: BoundedCache[bytes, Verified[Transaction]] = BoundedCache(UNDECIDED_MAX)
        """Submitted transactions whose outcome has not been returned yet, by request digest."""

    async def carry(self, chain_id: bytes, acts: Sequence[RelayedOperation]) -> Committed:
        """See `api.RelayApi`."""
        if self._wallet is None:
            raise Refused("carrying.off", self._disabled_reason)
        if chain_id != self._executor.store.chain_id:
            raise Refused(
                "genesis.wrong_network", f"the operations were signed for the network {chain_id.hex()}"
            )
        await self._threads.run(self._require_relayable, acts)
        for key in sorted({operation.key for operation in acts}):
            _charge_rate_limit(self._key_limiter, key, sum(operation.key == key for operation in acts))
        nonce = bytes(_REQUEST.digest(codec.encode([tuple(operation) for operation in acts])))[:NONCE_BYTES]
        operations = [Operation(operation.operation, operation.body) for operation in acts]
        transaction = self._undecided.get(nonce)
        if transaction is None or transaction.value.valid_until <= self._executor.store.tip.time_ms:
            transaction = self._sign(self._wallet, nonce, operations)
            refusal = await self._threads.run(self._dry_run, transaction)
            if refusal is not None:
                return await self._find_earlier_success(self._wallet, nonce, operations, refusal)
            _charge_rate_limit(self._total_limiter, b"", len(acts))
        committed = await self._submit_and_wait(nonce, transaction)
        if committed.leaf.code == OK:
            return committed
        refusal = _ledger_error(transaction.value, committed.leaf, committed.detail)
        return await self._find_earlier_success(self._wallet, nonce, operations, refusal)

    async def _submit_and_wait(self, nonce: bytes, transaction: Verified[Transaction]) -> Committed:
        """Submit a transaction and return its outcome. After a timeout, a retry waits for the same transaction."""
        (admission,) = await self._ledger.submit([transaction.raw])
        if admission.code not in (None, "transaction.duplicate"):
            self._undecided.pop(nonce, None)
            if admission.retry_after_ms is not None:
                raise RetryLater(admission.code or "", admission.detail, admission.retry_after_ms)
            raise Refused(admission.code or "", admission.detail)
        self._undecided[nonce] = transaction
        try:
            committed_transaction = await self._ledger.wait(transaction.id, ANSWER_S, certified=True)
        except Refused as refusal:
            if refusal.code == "transaction.expired":
                self._undecided.pop(nonce, None)
            raise
        self._undecided.pop(nonce, None)
        return committed_transaction

    async def _find_earlier_success(
        self, wallet: Wallet, nonce: bytes, operations: list[Operation], refusal: Refused
    ) -> Committed:
        """Return the earlier transaction that executed these operations.

        Raise `refusal` if there is none or searches are rate-limited.
        """
        if self._search_limiter.take():
            raise refusal
        for earlier_id in await self._threads.run(self._committed_ids, wallet, nonce, operations):
            committed_transaction = await self._ledger.transaction(earlier_id)
            if committed_transaction.leaf.code == OK:
                return committed_transaction
        raise refusal

    # Blocking helpers

    def _require_relayable(self, operations: Sequence[RelayedOperation]) -> None:
        """Check that each operation may be relayed, is validly signed for this institution, and has not expired."""
        rules, chain_id = self._rules(), self._executor.store.chain_id
        now_ms = self._now_ms()
        for operation in operations:
            spec = rules.operations.get(operation.operation)
            if spec is None:
                raise Refused("transaction.unknown_operation", operation.operation)
            if not spec.from_home:
                raise Refused("carrying.not_from_home", operation.operation)
            body = codec.decode(operation.body, spec.body, OPERATION_BODY_BYTES_MAX)
            authorization = getattr(body, "act", None)
            if not isinstance(authorization, CarriedAct):
                raise Refused("carried.bad_signature", f"{operation.operation}: the operation is not signed")
            if self._wallet is not None and authorization.carrier not in (None, self._wallet.identity):
                raise Refused("carried.other_carrier", f"{operation.operation}: it names another institution")
            if now_ms >= authorization.not_after:
                raise Refused(
                    "carried.over", f"{operation.operation}: it expired at {authorization.not_after} ms"
                )
            require_signed(Carried(chain_id, operation.operation, operation.key, body))

    def _dry_run(self, transaction: Verified[Transaction]) -> Refused | None:
        """Dry-run the transaction, and return the ledger's error, if any."""
        outcome = self._executor.rehearse(transaction, self._now_ms())
        if not outcome.leaves:
            return Refused(outcome.skipped[0][1])
        leaf = codec.decode(outcome.leaves[0], ReceiptLeaf, LEAF_BYTES_MAX)
        detail = outcome.refusals[0][1].detail if outcome.refusals else ""
        return None if leaf.code == OK else _ledger_error(transaction.value, leaf, detail)

    def _committed_ids(self, wallet: Wallet, nonce: bytes, operations: list[Operation]) -> list[bytes]:
        """Return the ids of committed transactions with these operations, newest first."""
        store = self._executor.store
        return [
            possible_id
            for possible_id in self._possible_ids(wallet, nonce, operations)
            if store.place_of(possible_id) is not None
        ]

    def _possible_ids(self, wallet: Wallet, nonce: bytes, operations: list[Operation]) -> Iterator[bytes]:
        """Yield these operations' transaction id for each period, newest first, starting one period ahead for clock
        skew.
        """
        chain_id, sender, key = (
            self._executor.store.chain_id,
            wallet.identity,
            transaction_key(wallet, operations).public,
        )
        newest_ms = self._valid_until() + SPAN_MS
        for periods_back in range(SPANS_BACK_MAX):
            valid_until_ms = newest_ms - periods_back * SPAN_MS
            yield transaction_id(
                Transaction(
                    TRANSACTION_VERSION, chain_id, sender, key, nonce, valid_until_ms, operations, bytes(64)
                )
            )

    # Helpers

    def _sign(self, wallet: Wallet, nonce: bytes, operations: list[Operation]) -> Verified[Transaction]:
        """Sign the operations deterministically, so that retries produce the same transaction for as long as
        `_valid_until` returns the same expiry time.
        """
        return sign_transaction(
            transaction_key(wallet, operations),
            chain_id=self._executor.store.chain_id,
            sender=wallet.identity,
            nonce=nonce,
            valid_until=self._valid_until(),
            operations=operations,
        )

    def _valid_until(self) -> int:
        tip_ms = self._executor.store.tip.time_ms
        return (min(self._now_ms(), tip_ms + AHEAD_MS_MAX) // SPAN_MS + 2) * SPAN_MS

    def _now_ms(self) -> int:
        """Return an estimate of the next block's time."""
        return max(self._clock_ms(), self._executor.store.tip.time_ms)


def _charge_rate_limit(limiter: RateLimiter, key: bytes, count: int) -> None:
    """Count operations against a rate limit. Raises Refused `carrying.too_often` if they exceed it."""
    if wait_s := limiter.take(key, count):
        detail = (
            f"at most {limiter.limit} operations are allowed within a minute; retry in "
            f"{max(1, round(wait_s))} s"
        )
        raise RetryLater("carrying.too_often", detail, 1 + int(wait_s * 1000))


def _ledger_error(transaction: Transaction, leaf: ReceiptLeaf, detail: str) -> Refused:
    """Build an error with the ledger's code and the name of the failed operation."""
    error = refused_by_others(leaf.code, detail)
    operation_name = "them" if leaf.failed is None else transaction.operations[leaf.failed].name
    return Refused(error.code, f"the ledger refuses {operation_name}: {error.words}", error.entry)
