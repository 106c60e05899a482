"""The session, through which a wallet reads state, submits transactions and waits for their outcome.

Every ledger action of an application is one or more transactions signed for the session's identity. `submit`
returns once the ledger has decided. A rejection raises `Refused` with the same code whether it occurs at admission
or on the chain.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NoReturn

from nacl.utils import random

from consilium.client import managed_limits
from consilium.client.certified_state import CertifiedState
from consilium.client.rpc import BEFORE_ALL, Committed, Cursor, RpcClient
from consilium.client.rpc.quorum import require_quorum
from consilium.client.rpc.snapshots import end_snapshot
from consilium.client.rpc.tips import tip_of
from consilium.client.wallet import HeldWallet, Wallet
from consilium.client.wallet.key_choice import (
    ENDED_KEY_CODES,
    NO_ONLINE_KEY,
    transaction_key,
    with_valid_keys,
)
from consilium.client.wallet.managed import ManagedWallet, countersigning_key
from consilium.contracts import registry
from consilium.contracts.custody import managed
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Slot,
)
from consilium.contracts.network import operators, rules
from consilium.contracts.people import identity as identities
from consilium.contracts.people.online_keys import KEY_SETS
from consilium.contracts.people.protection import OPT_INS
from consilium.ledger import codec
from consilium.ledger.errors import Refused, refused_by_others
from consilium.ledger.execution import OK
from consilium.ledger.genesis import Genesis
from consilium.ledger.transaction import (
    OPERATIONS_MAX,
    TRANSACTION_BYTES_MAX,
    VALIDITY_MAX_MS,
    Operation,
    Transaction,
    Verified,
    sign_transaction,
)
from consilium.runtime.clock import network_ms
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import may_have_committed

VALIDITY_MS: Final = VALIDITY_MAX_MS // 2
"""The validity period of a transaction. Half the maximum leaves a margin for a fast clock or an idle chain."""
COMMIT_TIMEOUT_S: Final = 60.0
UNDECIDED_S: Final = 3.0
"""A transaction still uncommitted after this time is also sent to the other nodes."""
SUBMIT_DELAY_MAX_S: Final = 60.0
"""The longest delay before a resubmission, whatever the node requests."""
SUBMIT_RETRIES_MAX: Final = 60
OPERATION_OVERHEAD_BYTES: Final = 64
TRANSACTION_OVERHEAD_BYTES: Final = 512
"""The room for a transaction's own fields, and for the countersignature of a protected account."""
SLICE_OPERATIONS_MAX: Final = OPERATIONS_MAX - 1
"""The number of operations that every sender can submit at once. A protected account's session adds one more."""
ENDED_KEY_RETRY: Final = Retry(first_s=0.25, attempts=20)
"""How long a session waits for certified state to show that a rejected online key has ended."""

Keep = Callable[[Verified[Transaction]], Awaitable[None]]
"""Saves a signed transaction before it is submitted."""


class RefusedByLedger(Refused):
    """The ledger rejected the transaction, so it will never take effect.

    Other errors after submission leave the outcome unknown.
    """


class ApprovalNeeded(RefusedByLedger):
    """The ledger rejected a vote or key change because two operators must approve it, and it now awaits them.

    The transaction will never take effect, but its operation will if they approve.
    """


class NotAdmitted(Refused):
    """A node did not admit the transaction to its mempool. After a failover, another node may have admitted it."""


def new_id() -> bytes:
    """Generate a random 16-byte id for a record, bundle, compartment or consent."""
    return random(ID_BYTES)


class _Backlog:
    """The position up to which a session has read a kind of request, and the ids of those that may still be open."""

    def __init__(self) -> None:
        self.position: Cursor = BEFORE_ALL
        self.ids: dict[bytes, None] = {}


class Session:
    """A wallet's connection to the network, for reading state and submitting transactions.

    Reads wait a bounded time for the session's last write on any node, and raise Refused `rpc.behind` if no node
    catches up.

    Args:
        rpc: The client for one or more nodes.
        genesis: The network's genesis document.
        wallet: The wallet that signs transactions.
        clock_ms: Returns the wall time in milliseconds.
        sender: The identity that the wallet signs for, if it is not the wallet's own, as with an added key, a
            session key or a replacement key.
        certified: Whether `submit` always waits for certification, so that other clients of the node see the write
            too.
    """

    _needs_quorum = True
    """Whether the session refuses to sign during an outage, inside `Quorum.without_waiting`."""

    def __init__(
        self,
        rpc: RpcClient,
        genesis: Genesis,
        wallet: Wallet,
        *,
        clock_ms: Callable[[], int] = network_ms,
        sender: bytes | None = None,
        certified: bool = False,
    ) -> None:
        self.rpc = rpc
        self.genesis = genesis
        self.wallet = wallet
        self.chain_id: bytes = genesis.chain_id
        self._clock_ms = clock_ms
        self._sender = sender or wallet.identity
        self._certified = certified
        self._last_write_ms = 0
        self.erasure_backlog = _Backlog()

    @property
    def identity(self) -> bytes:
        """The 16-byte id of the identity that this session signs for."""
        return self._sender

    @property
    def clock_ms(self) -> int:
        """Milliseconds since 1970: by default this machine's time, or that of the test network in the environment."""
        return self._clock_ms()

    async def act(self, name: str, body: codec.Wire, *, certified: bool = False) -> Committed:
        """Submit one operation as its own transaction.

        Args:
            name: The operation's name, such as `consent.revoke`.
            body: The operation's body.
            certified: Whether to also wait for certification.

        Returns:
            The committed transaction with its results.

        Raises:
            Refused: as `submit`.
        """
        return await self.submit([registry.operation(name, body)], certified=certified)

    async def tip_ms(self) -> int:
        """Return the time of the newest block, against which periods are checked. It is never earlier than this
        session's last write, even if the node lags.

        Returns:
            The block time, in milliseconds since 1970.
        """
        return max(int((await tip_of(self.rpc))["tip_time_ms"]), self._last_write_ms)

    async def submit(
        self,
        operations: Sequence[Operation],
        *,
        certified: bool = False,
        keep: Keep | None = None,
    ) -> Committed:
        """Sign operations as one atomic transaction, submit it and wait for its outcome.

        If an institution's online key was revoked, has expired or was lost in a quorum recovery, the session signs once
        more with a valid key, and calls `keep` again. Without one it raises Refused `keys.no_online_key`.

        Args:
            operations: The operations, in execution order.
            certified: Whether to also wait until the next header certifies the outcome, which receipts and releases
                require.
            keep: Awaited with the signed transaction before submission, so that it can be saved for `submit_again`.

        Returns:
            The committed transaction with its results.

        Raises:
            RefusedByLedger: with the ledger's code, if the transaction failed on the chain.
            ApprovalNeeded: if the institution requires two operators. The session has then asked them to approve.
            NotAdmitted: if the node did not admit it.
            Refused: `rpc.*`, in which case the outcome is unknown.
        """
        if not self._key_holder.online_keys:
            return await self._submit(operations, certified, keep)
        attempts: list[Verified[Transaction]] = []

        async def remember(signed_transaction: Verified[Transaction]) -> None:
            attempts.append(signed_transaction)
            if keep is not None:
                await keep(signed_transaction)

        held_keys = self._key_holder.online_keys
        try:
            return await self._submit(operations, certified, remember)
        except Refused as refusal:
            if refusal.code == NO_ONLINE_KEY and not attempts:
                await self._refresh_online_keys()
            elif refusal.code not in ENDED_KEY_CODES or not attempts:
                raise
            elif isinstance(self.wallet, ManagedWallet):
                # A patient's own key may have ended instead, which the caller must learn.
                if not isinstance(refusal, RefusedByLedger) or not await self._online_keys_changed(held_keys):
                    raise
            elif not await self._has_ended_key(attempts[0]):
                raise
            elif not isinstance(refusal, RefusedByLedger):
                try:  # A node may have admitted the transaction while its key was valid.
                    return await self.submit_again(attempts[0], certified=certified)
                except Refused as outcome:
                    if outcome.code not in ("transaction.expired", *ENDED_KEY_CODES):
                        raise
        # If the ledger has no offline key for the institution, it accepts the wallet's own key again.
        has_active_key = any(key.is_active for key in self._key_holder.online_keys)
        if not has_active_key and await self.state(KEY_SETS, self._key_holder.identity) is not None:
            raise Refused(NO_ONLINE_KEY, "all of this wallet's keys have expired or were revoked")
        return await self._submit(operations, certified, keep)

    async def _submit(self, operations: Sequence[Operation], certified: bool, keep: Keep | None) -> Committed:
        if self._needs_quorum:
            require_quorum()
        await self._check_managed_limits(operations)
        nonce, valid_until = random(ID_BYTES), await self._valid_until()
        signed_transaction = sign_transaction(
            transaction_key(self.wallet, operations),
            chain_id=self.chain_id,
            sender=self.identity,
            nonce=nonce,
            valid_until=valid_until,
            operations=await self._countersigned(operations, nonce, valid_until),
        )
        if keep is not None:
            await keep(signed_transaction)
        committed = await self.send(signed_transaction, certified=certified)
        if committed.leaf.code == operators.APPROVAL_NEEDED and committed.leaf.failed is not None:
            await self._request_approval(signed_transaction.value.operations[committed.leaf.failed])
        return _require_success(signed_transaction, committed)

    async def _request_approval(self, operation: Operation) -> NoReturn:
        """Ask the institution's operators to approve an operation, and raise ApprovalNeeded."""
        await self.submit([operators.approval_request(operation)], certified=True)
        raise ApprovalNeeded(
            operators.APPROVAL_NEEDED,
            f"{operation.name} now awaits two operators as request {operators.request_id(operation).hex()}",
        )

    async def submit_again(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Resubmit a saved transaction whose outcome is unknown. This is idempotent: it executes at most once.

        `Outbox` applies the error rules below to a store.

        Args:
            signed: The transaction that `submit` passed to `keep`.
            certified: Whether to also wait for certification.

        Returns:
            The committed transaction with its results.

        Raises:
            Refused: `transaction.expired` if no block contains it and none ever will, or the ledger's code (as
                RefusedByLedger) if the ledger rejected it. After any other error the outcome is still unknown.
        """
        certified = certified or self._certified
        try:
            return _require_success(signed, await self.send(signed, certified=certified))
        except Refused as refusal:
            if isinstance(refusal, RefusedByLedger) or may_have_committed(refusal):
                raise
            admission_error = refusal
        # A node rejects a transaction that has expired or whose key was revoked, but may still know its outcome.
        try:
            return _require_success(
                signed, await self.rpc.wait(signed.id, timeout_s=UNDECIDED_S, certified=certified)
            )
        except Refused as refusal:
            if refusal.code not in ("rpc.timeout", "transaction.expired", "transaction.unknown"):
                raise
        node_id = None
        if admission_error.code in ENDED_KEY_CODES and self.wallet.online_keys:
            node_id = (await self.rpc.status()).get("node_id")
        has_ended_key = admission_error.code in ENDED_KEY_CODES and await self._has_ended_key(signed)
        committed = await self._look_up(signed)
        if committed is None and has_ended_key:
            # One node has the block in which the key ended, and no earlier block contains the transaction.
            is_same_node = (await self.rpc.status()).get("node_id") == node_id
            raise Refused("transaction.expired" if is_same_node else "rpc.behind", signed.id.hex())
        if committed is None:
            raise admission_error if admission_error.code != "transaction.expired" else Refused("rpc.behind")
        if certified and not committed.certified:
            raise Refused("rpc.timeout", f"no header certifies block {committed.height} yet")
        return _require_success(signed, committed)

    async def send(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Submit a signed transaction and wait until it is committed. This is idempotent.

        Args:
            signed: The signed transaction.
            certified: Whether to also wait for certification.

        Returns:
            The committed transaction, whether it succeeded or failed.

        Raises:
            Refused: if it is not admitted (`transaction.expired` once it can no longer be included) or not committed
                in time.
        """
        end_snapshot()
        await self._admit(signed.raw)
        certified = certified or self._certified
        broadcast_task = asyncio.create_task(self._broadcast_if_slow(signed.raw))
        try:
            committed = await self.rpc.wait(signed.id, timeout_s=COMMIT_TIMEOUT_S, certified=certified)
        finally:
            broadcast_task.cancel()
        self._last_write_ms = max(self._last_write_ms, committed.time_ms)
        return committed

    async def _look_up(self, signed_transaction: Verified[Transaction]) -> Committed | None:
        """Look up a transaction in a node's chain. Return None if it may still be included.

        Raises Refused `transaction.expired` only if one node has every block that could contain it and none does.
        If that cannot be established, raises `chain.before_snapshot` or `rpc.behind`.
        """
        valid_until_ms = signed_transaction.value.valid_until
        first_status = await self.rpc.status()
        try:
            return await self.rpc.transaction(signed_transaction.id)
        except Refused as refusal:
            if refusal.code not in ("transaction.unknown", "chain.before_snapshot"):
                raise
            lookup_error = refusal
        if int(first_status["tip_time_ms"]) < valid_until_ms:
            return None
        if (await self.rpc.status()).get("node_id") != first_status.get("node_id"):
            raise Refused(
                "rpc.behind", "different nodes responded, and one of them may lack the latest blocks"
            )
        if lookup_error.code == "chain.before_snapshot" and not await self._began_before(
            valid_until_ms, first_status
        ):
            raise lookup_error
        raise Refused("transaction.expired", signed_transaction.id.hex())

    async def _began_before(self, until_ms: int, status: dict[str, Any]) -> bool:
        """Return whether the node started from a snapshot taken before `until_ms`.

        A snapshot includes the ids of all transactions still valid then, so the node knows every transaction that
        expires later.
        """
        base_height = int((status.get("sync") or {}).get("base_height", 0))
        try:
            return (
                bool(base_height) and (await self.rpc.block(base_height + 1)).block.header.time_ms < until_ms
            )
        except Refused as refusal:
            if refusal.code.startswith("chain."):  # the block is not there yet, or was pruned
                return False
            raise

    async def _broadcast_if_slow(self, raw_transaction: bytes) -> None:
        """Send a slow transaction to all nodes, because a partitioned node admits transactions but cannot spread
        them."""
        await asyncio.sleep(UNDECIDED_S)
        await self.rpc.submit_to_all(raw_transaction)

    async def state[W: codec.Wire](self, slot: Slot[W], *parts: bytes) -> W | None:
        """Read and decode an entry of certified state.

        Args:
            slot: The kind of entry.
            parts: The parts of its key.

        Returns:
            The entry, or None if it is absent.

        Raises:
            Refused: `codec.newer_version` if its format needs a newer protocol version.
        """
        raw, _ = await self.rpc.state(slot.key(*parts))
        return _decoded(slot, raw)

    async def states[W: codec.Wire](self, slot: Slot[W], parts: Sequence[bytes]) -> list[W | None]:
        """Read and decode many state entries of one kind, as `state` does for a single entry. Their keys must consist
        of one part.

        Args:
            slot: The kind of entry.
            parts: One key part for each entry.

        Returns:
            The entries in the order of `parts`, with None for each absent one.

        Raises:
            Refused: as `state`.
        """
        raw_values = await self.rpc.states([slot.key(part) for part in parts])
        return [_decoded(slot, raw) for raw in raw_values]

    async def identity_of(self, identity: bytes) -> identities.Identity:
        """Return an identity's state entry.

        Args:
            identity: The identity's 16-byte id.

        Returns:
            The entry from certified state.

        Raises:
            Refused: `identity.unknown`.
        """
        identity_state = await self.state(identities.IDENTITIES, identity)
        if identity_state is None:
            raise Refused("identity.unknown", identity.hex())
        return identity_state

    async def _check_managed_limits(self, operations: Sequence[Operation]) -> None:
        """Check a managed wallet's limits. Raises Refused `consent.reader_needed` or `sharing.not_allowed`."""
        violation = (
            managed_limits.find_violation(operations) if isinstance(self.wallet, ManagedWallet) else None
        )
        if violation is None:
            return
        time_ms = await self.tip_ms()
        version = await CertifiedState(self.rpc).judge(lambda state: rules.shared_version(state, time_ms))
        if version >= rules.SHARING_VERSION_MIN:
            raise violation

    async def _countersigned(
        self, operations: Sequence[Operation], nonce: bytes, valid_until: int
    ) -> list[Operation]:
        """Append the countersignature of a managed wallet's institution, if that institution has opted in."""
        wallet = self.wallet
        if not operations or not isinstance(wallet, ManagedWallet):
            return list(operations)
        if await self.state(OPT_INS, wallet.manager.identity) is None:
            return list(operations)
        return [
            *operations,
            countersignature(wallet, self.chain_id, self.identity, operations, nonce, valid_until),
        ]

    @property
    def _key_holder(self) -> Wallet:
        """The wallet whose online keys this session uses, if it uses any."""
        return self.wallet.manager if isinstance(self.wallet, ManagedWallet) else self.wallet

    async def _refresh_online_keys(self) -> None:
        """Activate the online keys that the ledger accepts, in memory. All users of a `HeldWallet` see the change."""
        key_set, time_ms = await self.state(KEY_SETS, self._key_holder.identity), await self.tip_ms()
        holder = self._key_holder
        refreshed_wallet = with_valid_keys(holder, key_set, time_ms)
        if isinstance(holder, HeldWallet):
            holder.adopt_keys(refreshed_wallet)
        elif isinstance(self.wallet, ManagedWallet):
            self.wallet.manager = refreshed_wallet
        else:
            self.wallet = refreshed_wallet

    async def _online_keys_changed(self, earlier_keys: object) -> bool:
        """Refresh the online keys until they differ from `earlier_keys`, and return whether they do."""

        async def have_changed() -> bool:
            await self._refresh_online_keys()
            return self._key_holder.online_keys != earlier_keys

        return await ENDED_KEY_RETRY.poll(have_changed)

    async def _has_ended_key(self, signed: Verified[Transaction]) -> bool:
        """Return whether the transaction's online key is revoked, has expired or was lost, and if so refresh the
        wallet.
        """

        async def has_ended() -> bool:
            entry = await self.state(identities.KEYS, signed.value.key)
            if entry is None or entry.revoked_ms is not None:
                return entry is not None
            return entry.not_after is not None and entry.not_after <= await self.tip_ms()

        if not self.wallet.online_keys:
            return False
        # Certified state is one block behind the state against which a node admits transactions.
        is_ended = await ENDED_KEY_RETRY.poll(has_ended) or await self._was_lost(signed.value.key)
        if is_ended:
            await self._refresh_online_keys()
        return is_ended

    async def _was_lost(self, key: bytes) -> bool:
        """Return whether a quorum recovery explains why the ledger does not know one of the wallet's online keys.

        Without such a recovery the node is merely behind, and another node may still accept the key.
        """
        if all(held_key.public != key for held_key in self.wallet.online_keys):
            return False
        recovery = (await self.rpc.status()).get("recovery") or {}
        return bool(recovery.get("may_have_lost_blocks")) and await self.state(identities.KEYS, key) is None

    async def _valid_until(self) -> int:
        tip_ms = await self.tip_ms()
        return min(max(self._clock_ms(), tip_ms) + VALIDITY_MS, tip_ms + VALIDITY_MAX_MS)

    async def _admit(self, raw_transaction: bytes) -> None:
        async for attempt in Retry(attempts=SUBMIT_RETRIES_MAX).schedule():
            (submission,) = await self.rpc.submit([raw_transaction])
            if submission.code is None or submission.code == "transaction.duplicate":
                return
            if submission.retry_after_ms is None:
                raise NotAdmitted(submission.code, submission.detail)
            attempt.delay_s = min(submission.retry_after_ms / 1000, SUBMIT_DELAY_MAX_S)
        raise NotAdmitted("mempool.full", "the node's mempool was still full after many retries")


def countersignature(
    wallet: ManagedWallet,
    chain_id: bytes,
    sender: bytes,
    operations: Sequence[Operation],
    nonce: bytes,
    valid_until: int,
) -> Operation:
    """Return the operation with which a managed wallet's institution countersigns one transaction."""
    institution_key = countersigning_key(wallet.manager)
    digest = managed.countersignature_digest(
        chain_id=chain_id,
        sender=sender,
        key=wallet.signing.public,
        nonce=nonce,
        valid_until=valid_until,
        operations=operations,
    )
    body = managed.Countersign(institution_key.public, nonce, valid_until, institution_key.sign(digest))
    return registry.operation(managed.COUNTERSIGN, body)


def _decoded[W: codec.Wire](slot: Slot[W], raw: bytes | None) -> W | None:
    try:
        return None if raw is None else slot.decode(raw)
    except Refused as refusal:
        raise Refused("codec.newer_version", f"state: {refusal.detail}") from None


def _require_success(signed_transaction: Verified[Transaction], committed: Committed) -> Committed:
    """Return a committed transaction if it succeeded. Raises RefusedByLedger otherwise."""
    if committed.leaf.code == OK:
        return committed
    failed_index = committed.leaf.failed
    operation_name = (
        signed_transaction.value.operations[failed_index].name
        if failed_index is not None
        else "the transaction"
    )
    ledger_error = refused_by_others(committed.leaf.code, committed.detail)
    raise RefusedByLedger(
        ledger_error.code, f"the ledger refused {operation_name}: {ledger_error.words}", ledger_error.entry
    )


def require_at_most(items: Sequence[object] | None, limit: int, what: str, instead: str) -> None:
    """Raise Refused `codec.malformed` if `items` exceeds an operation's `limit`. `instead` suggests an alternative."""
    if items is not None and len(items) > limit:
        raise Refused(
            "codec.malformed", f"{len(items)} {what}; at most {limit} fit into one operation: {instead}"
        )


def slices(operations: Sequence[Operation], *, may_be_countersigned: bool = True) -> list[list[Operation]]:
    """Split operations, in order, into transactions that respect the size and count limits.

    Each transaction has room for a protected account's countersignature, unless `may_be_countersigned` is false.
    """
    operations_max = SLICE_OPERATIONS_MAX if may_be_countersigned else OPERATIONS_MAX
    batches: list[list[Operation]] = []
    free_bytes = 0
    for operation in operations:
        size = len(operation.name) + len(operation.body) + OPERATION_OVERHEAD_BYTES
        if not batches or len(batches[-1]) == operations_max or size > free_bytes:
            batches.append([])
            free_bytes = TRANSACTION_BYTES_MAX - TRANSACTION_OVERHEAD_BYTES
        batches[-1].append(operation)
        free_bytes -= size
    return batches
