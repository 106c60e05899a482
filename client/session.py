"""A wallet that talks to the network through a node: reading state, submitting, waiting for what was decided.

Everything that an application does on the ledger is one or more signed transactions of this session's identity.
`submit` returns when the ledger has decided; a refusal on the chain comes back as the same `Refused`, with the same
code, as a refusal at the door.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, TypeVar

from nacl.utils import random

from consilium.client.rpc import Committed, RpcClient
from consilium.client.wallet import Wallet
from consilium.contracts import registry
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Slot,
)
from consilium.contracts.people import identity as identities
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

VALIDITY_MS: Final = VALIDITY_MAX_MS // 2
"""Half of what is allowed: leaves room for a clock that is fast, or a chain that was idle."""
COMMIT_TIMEOUT_S: Final = 60.0
UNDECIDED_S: Final = 3.0
"""What is not decided after so long is handed to other nodes too."""
SUBMIT_DELAY_MAX_S: Final = 60.0
"""The longest delay before a resubmission, whatever the node requests."""
SUBMIT_RETRIES_MAX: Final = 60
OPERATION_OVERHEAD_BYTES: Final = 64
TRANSACTION_OVERHEAD_BYTES: Final = 512

Keep = Callable[[Verified[Transaction]], Awaitable[None]]
"""Saves a signed transaction before it is submitted."""

_W = TypeVar("_W", bound=codec.Wire)


class RefusedByLedger(Refused):
    """The ledger decided, and refused: this transaction will never take effect. Any other error after a transaction has
    left leaves that open."""


class NotAdmitted(Refused):
    """A node did not admit the transaction to its mempool. After a failover, another node may have admitted it."""


def new_id() -> bytes:
    """A fresh random id (16 bytes) for a record, bundle, compartment or consent."""
    return random(ID_BYTES)


class Session:
    """See the module. `clock_ms` gives the wall time in milliseconds.

    `sender` is whom the wallet's key speaks for, where that is not the identity that was founded with it: a key that
    was added later, a clinician's key of a shift, a key that took the place of a patient's old ones.

    The session's reads wait a bounded time for its last write, on whichever node answers, and raise Refused
    `rpc.behind` if no node catches up. With `certified`, `submit` itself waits until a header certifies the write, so
    that other clients of the same node see it too.
    """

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

    @property
    def identity(self) -> bytes:
        """Who this session speaks for (16 bytes)."""
        return self._sender

    @property
    def clock_ms(self) -> int:
        """Milliseconds since 1970: by default this machine's time, or that of the test network in the environment."""
        return self._clock_ms()

    async def act(self, name: str, body: codec.Wire, *, certified: bool = False) -> Committed:
        """Submit one operation by itself, as `submit` does."""
        return await self.submit([registry.operation(name, body)], certified=certified)

    async def tip_ms(self) -> int:
        """Return the time of the newest block, against which periods are checked. It is never earlier than this
        session's last write, even if the node lags."""
        return max(int((await self.rpc.status())["tip_time_ms"]), self._last_write_ms)

    async def submit(
        self,
        operations: Sequence[Operation],
        *,
        certified: bool = False,
        keep: Keep | None = None,
    ) -> Committed:
        """Sign the operations as one atomic transaction, and wait until it is decided.

        With `certified`, wait until the next header certifies the outcome too: then receipts and releases can follow.
        `keep` is awaited with what was signed before it leaves, so that it can be sent once more after a crash.
        Raises RefusedByLedger, with the ledger's own code, where it was refused on the chain.
        """
        signed = sign_transaction(
            self.wallet.signing,
            chain_id=self.chain_id,
            sender=self.identity,
            nonce=random(ID_BYTES),
            valid_until=await self._valid_until(),
            operations=list(operations),
        )
        if keep is not None:
            await keep(signed)
        return _accepted(signed, await self.send(signed, certified=certified))

    async def submit_again(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Resubmit a saved transaction whose outcome is unknown. This is idempotent: it executes at most once.

        Raises RefusedByLedger if the ledger rejected it, and Refused `transaction.expired` if no block contains it and
        none ever will. After any other error the outcome is still unknown. `Outbox` applies these rules to a store.
        """
        certified = certified or self._certified
        try:
            return _accepted(signed, await self.send(signed, certified=certified))
        except Refused as refusal:
            if isinstance(refusal, RefusedByLedger) or refusal.code.startswith("rpc."):
                raise
            turned_away = refusal
        # Nodes admit nothing that is over, or whose key was revoked since, and still know what became of it.
        try:
            return _accepted(
                signed, await self.rpc.wait(signed.id, timeout_s=UNDECIDED_S, certified=certified)
            )
        except Refused as refusal:
            if refusal.code not in ("rpc.timeout", "transaction.expired", "transaction.unknown"):
                raise
        found = await self._looked_up(signed)
        if found is None:
            raise turned_away if turned_away.code != "transaction.expired" else Refused("rpc.behind")
        if certified and not found.certified:
            raise Refused("rpc.timeout", f"no header certifies block {found.height} yet")
        return _accepted(signed, found)

    async def send(self, signed: Verified[Transaction], *, certified: bool = False) -> Committed:
        """Hand in what was signed, and wait until it is decided: what became of it, refused or not.

        The same transaction may be sent any number of times: the ledger counts it once. Raises Refused where it is not
        admitted (`transaction.expired` once it can no longer be included), or not decided in time.
        """
        await self._admit(signed.raw)
        certified = certified or self._certified
        handing_on = asyncio.create_task(self._hand_on(signed.raw))
        try:
            decided = await self.rpc.wait(signed.id, timeout_s=COMMIT_TIMEOUT_S, certified=certified)
        finally:
            handing_on.cancel()
        self._last_write_ms = max(self._last_write_ms, decided.time_ms)
        return decided

    async def _looked_up(self, signed: Verified[Transaction]) -> Committed | None:
        """What a node's chain has of a transaction; None where it may still get a place.

        A silent node proves nothing. Raises Refused `transaction.expired` only where one node has every block in which
        it could be, and has it in none; `chain.before_snapshot`, `rpc.behind` where that cannot be said.
        """
        until = signed.value.valid_until
        asked = await self.rpc.status()
        try:
            return await self.rpc.transaction(signed.id)
        except Refused as refusal:
            if refusal.code not in ("transaction.unknown", "chain.before_snapshot"):
                raise
            unknown = refusal
        if int(asked["tip_time_ms"]) < until:
            return None
        if (await self.rpc.status()).get("node_id") != asked.get("node_id"):
            raise Refused("rpc.behind", "several nodes answered, and one of them may lack the last blocks")
        if unknown.code == "chain.before_snapshot" and not await self._began_before(until, asked):
            raise unknown
        raise Refused("transaction.expired", signed.id.hex())

    async def _began_before(self, until: int, status: dict[str, Any]) -> bool:
        """Whether a node's chain began with a snapshot from before this time. With it the node got the ids of all
        transactions that could be repeated then, so it knows those that end later."""
        base = int((status.get("sync") or {}).get("base_height", 0))
        try:
            return bool(base) and (await self.rpc.block(base + 1)).block.header.time_ms < until
        except Refused as refusal:
            if refusal.code.startswith("chain."):  # it is not there yet, or not any more
                return False
            raise

    async def _hand_on(self, raw: bytes) -> None:
        """A node that is cut off from the others admits transactions, and nobody else hears of them."""
        await asyncio.sleep(UNDECIDED_S)
        await self.rpc.submit_to_all(raw)

    async def state(self, slot: Slot[_W], *parts: bytes) -> _W | None:
        """A value of certified state, decoded; None where there is none. Raises Refused `codec.newer_version` where
        only newer rules of the network know its form."""
        raw, _ = await self.rpc.state(slot.key(*parts))
        return _decoded(slot, raw)

    async def states(self, slot: Slot[_W], parts: Sequence[bytes]) -> list[_W | None]:
        """As `state`, for any number of entries of a slot whose keys have one part, in their order."""
        found = await self.rpc.states([slot.key(part) for part in parts])
        return [_decoded(slot, raw) for raw in found]

    async def identity_of(self, identity: bytes) -> identities.Identity:
        """An identity's entry. Raises Refused `identity.unknown`."""
        known = await self.state(identities.IDENTITIES, identity)
        if known is None:
            raise Refused("identity.unknown", identity.hex())
        return known

    async def _valid_until(self) -> int:
        tip_ms = await self.tip_ms()
        return min(max(self._clock_ms(), tip_ms) + VALIDITY_MS, tip_ms + VALIDITY_MAX_MS)

    async def _admit(self, raw: bytes) -> None:
        async for attempt in Retry(attempts=SUBMIT_RETRIES_MAX).schedule():
            (answer,) = await self.rpc.submit([raw])
            if answer.code is None or answer.code == "transaction.duplicate":
                return
            if answer.retry_after_ms is None:
                raise NotAdmitted(answer.code, answer.detail)
            attempt.delay_s = min(answer.retry_after_ms / 1000, SUBMIT_DELAY_MAX_S)
        raise NotAdmitted("mempool.full", "the node was still full after many tries")


def _decoded(slot: Slot[_W], raw: bytes | None) -> _W | None:
    try:
        return None if raw is None else slot.decode(raw)
    except Refused as refusal:
        raise Refused("codec.newer_version", f"state: {refusal.detail}") from None


def _accepted(signed: Verified[Transaction], decided: Committed) -> Committed:
    """What was decided, where the ledger took it. Raises RefusedByLedger."""
    if decided.leaf.code == OK:
        return decided
    failed = decided.leaf.failed
    name = signed.value.operations[failed].name if failed is not None else "the transaction"
    said = refused_by_others(decided.leaf.code, decided.detail)
    raise RefusedByLedger(said.code, f"the ledger refused {name}: {said.words}", said.entry)


def require_at_most(items: Sequence[object] | None, limit: int, what: str, instead: str) -> None:
    """Raises Refused `codec.malformed` where an operation names more than it has room for, and says what to call."""
    if items is not None and len(items) > limit:
        raise Refused(
            "codec.malformed", f"{len(items)} {what}; at most {limit} fit into one operation: {instead}"
        )


def slices(operations: Sequence[Operation]) -> list[list[Operation]]:
    """Cut a list of operations into transactions that keep the limits, in order."""
    parts: list[list[Operation]] = []
    room = 0
    for operation in operations:
        size = len(operation.name) + len(operation.body) + OPERATION_OVERHEAD_BYTES
        if not parts or len(parts[-1]) == OPERATIONS_MAX or size > room:
            parts.append([])
            room = TRANSACTION_BYTES_MAX - TRANSACTION_OVERHEAD_BYTES
        parts[-1].append(operation)
        room -= size
    return parts
