"""A custodian that runs no node. It trusts no single node and releases records based on state receipts.

It reads the same values as `custodian.Custodian`, each from a *receipt* that is verified against the genesis
document. All values for one release come from the same header, the newest from at least TIPS_MIN nodes, so that one
lagging or withholding node is detected. Validators' signed freshness responses (`consensus.freshness`), relayed by
the nodes, confirm that the header is current. If too few validators support that request, the header's time is
compared with the local clock. Once a quorum has responded, that fallback is disabled.

There are two limits. A receipt exists only once the next block certifies the state, so a revocation takes effect
here one block later. Receipts cannot prove that a list is complete, so decisions on whole compartments are
rejected. So are earlier versions, and reads that a withholding limits. See docs/adr/0097.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import Released
from consilium.client.session import Session
from consilium.consensus.freshness import NEWEST_BYTES_MAX, Newest, is_signed, median_range, needed_height
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger import codec
from consilium.ledger.block import Header
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK
from consilium.ledger.genesis import Genesis
from consilium.ledger.receipt import validators_of, verify_receipt
from consilium.ledger.receipt_format import decode_receipt
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Operation
from consilium.node.custody.custodian import Custodian
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.port import ENVELOPE_BYTES_MAX

TIPS_MIN: Final = 2
"""The number of nodes that must return a certified header, because a single node could withhold the newest."""
NODE_TIMEOUT_S: Final = 3.0
"""A node that does not respond within this time is skipped and moved to the end of the list."""
POLL_INTERVAL_S: Final = 0.05
"""The polling interval for nodes that lack a block which a quorum has."""
NONCE_BYTES: Final = 16
RELEASE_TIMEOUT_S: Final = 60.0
"""The time limit for a release. Releases run one at a time, so a slow node must not block the rest."""
KEYS_MAX: Final = 20_000
"""The limit of state reads per release. A verdict needs about twenty, and each further record about one."""


class StateSource(Protocol):
    """The part of `client.rpc.RpcClient` that this custodian uses."""

    async def state_receipt(self, key: bytes, height: int | None = None, since: int | None = None) -> bytes:
        """Return a receipt that proves a key's value, or its absence, at `height` (None: the newest certified)."""
        ...


class TrustedHeader(NamedTuple):
    """A header that the verifier knows: its height, and its hash (32 bytes)."""

    height: int
    block_hash: bytes


class SessionSubmitter:
    """Submits operations for `ReleaseReporter` through a session with another institution's node."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def submit(self, operation: Operation) -> str:
        """Submit one operation and wait for its commit. Return "ok" or the error code."""
        try:
            await self._session.submit([operation])
        except Refused as refusal:
            return refusal.code
        return OK


class SessionSpeaker(SessionSubmitter):
    """The backward-compatible name of `SessionSubmitter`."""

    async def say(self, operation: Operation) -> str:
        """An alias of `submit`."""
        return await self.submit(operation)


@dataclass(slots=True)
class _ProvenState:
    """The state that one certified header commits to, as far as it was proved. Implements `custodian.Ledger`."""

    header: Header
    fetch: Callable[[bytes, Header], bytes | None]
    agreed_ms: int | None = None
    """The quorum's time, if a quorum confirmed the header."""
    values: dict[bytes, bytes | None] = field(default_factory=dict)

    def tip(self) -> Header:
        return self.header

    def tip_state(self) -> StateReader:
        return self

    def certified_state(self) -> StateReader:
        return self

    def get(self, key: bytes) -> bytes | None:
        if key not in self.values:
            if len(self.values) >= KEYS_MAX:
                raise Refused(
                    "custodian.unlisted", f"the release needs more than {KEYS_MAX} entries of state"
                )
            self.values[key] = self.fetch(key, self.header)
        return self.values[key]

    def certified(self, key: bytes) -> bytes | None:
        return self.get(key)

    def records_in(self, patient: bytes, compartment: bytes) -> Iterable[bytes]:
        raise Refused(
            "custodian.unlisted",
            f"a custodian without a node cannot list the records of compartment {compartment.hex()}",
        )

    def erasures_of(self, patient: bytes) -> Iterable[bytes]:
        raise Refused("custodian.unlisted", "a custodian without a node cannot list a patient's erasures")

    def versions_in(self, patient: bytes) -> None:
        return None


class ReceiptCustodian:
    """A custodian that reads the ledger through receipts. `build` creates a `Custodian`, with its own stores, on that
    view.

    `nodes` must belong to different institutions. `institution` is this custodian's 16-byte id. `trusted` is a
    header known to be on the chain, such as the newest of the last run, and protects against forgery by retired
    validators.
    """

    def __init__(
        self,
        genesis: Genesis,
        nodes: Sequence[StateSource],
        institution: bytes,
        build: Callable[[_ProvenState], Custodian],
        trusted: TrustedHeader | None = None,
    ) -> None:
        if len(nodes) < TIPS_MIN:
            raise ValueError(f"a custodian without a node needs at least {TIPS_MIN} nodes to query")
        self._genesis = genesis
        self._nodes = list(nodes)
        self._institution = institution
        self._build = build
        self._trusted = trusted
        self._newest_header: Header | None = None
        self._validators = genesis.validator_set
        """The validator set that signed the newest header seen."""
        self._sealed_height = 0
        self._must_be_confirmed = False
        """Set once a quorum has answered a freshness request, which shows that the network supports them."""
        self._release_lock = asyncio.Lock()

    async def status(self) -> dict[str, str]:
        """Return this custodian's institution, which a reader uses to choose among its custodians."""
        return {"institution": self._institution.hex()}

    async def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int = ENVELOPE_BYTES_MAX,
        proofs: bool = True,
        only: ReleaseFilter | None = None,
    ) -> Released:
        """Release records like `Custodian.release`.

        Also raises Refused `custodian.too_few_nodes`, `custodian.fork`, `custodian.unlisted`, `receipt.*`, `rpc.*`.
        """
        async with self._release_lock:
            header, agreed_ms = await self._confirmed_header()
            loop = asyncio.get_running_loop()
            deadline_s = loop.time() + RELEASE_TIMEOUT_S

            def fetch(key: bytes, at_header: Header) -> bytes | None:
                future = asyncio.run_coroutine_threadsafe(self._fetch_value(key, at_header), loop)
                try:
                    return future.result(max(0.0, deadline_s - loop.time()))
                except TimeoutError:
                    future.cancel()
                    raise Refused("rpc.timeout", "no node returned the state proofs in time") from None

            custodian = self._build(_ProvenState(header, fetch, agreed_ms))
            return await in_vault_thread(
                custodian.release, transaction, operation, signature, start, envelope_bytes_max, proofs, only
            )

    async def _confirmed_header(self) -> tuple[Header, int | None]:
        """Return the newest certified header and the quorum's time, which is None if too few validators support
        freshness requests. Raises Refused `custodian.stale` if the nodes are behind the quorum.
        """
        attempts = Retry(first_s=POLL_INTERVAL_S, within_s=NODE_TIMEOUT_S).schedule()
        header = await self._tip()
        responses = await self._witnesses()
        heights_by_validator = {key: response.height for key, response in responses.items()}
        quorum_height = needed_height(heights_by_validator, (self._validators,))
        if quorum_height is None:
            if not self._must_be_confirmed:
                return header, None
            quorum = self._validators.quorum
            raise Refused(
                "custodian.stale", f"{len(responses)} validators answered, but {quorum} are required"
            )
        self._must_be_confirmed = True
        while header.height < quorum_height:
            if not await attempts.pause():
                raise Refused(
                    "custodian.stale",
                    f"the nodes have block {header.height}, but a quorum has {quorum_height}",
                )
            header = await self._tip()
        return header, median_range(
            responses[key].time_ms for key in self._validators.keys if key in responses
        )[0]

    async def _witnesses(self) -> dict[bytes, Newest]:
        """Collect freshness responses through all nodes, keeping each validator's highest."""
        nonce = secrets.token_bytes(NONCE_BYTES)

        async def ask(node: StateSource) -> list[Newest]:
            request_newest = getattr(node, "newest", None)
            if request_newest is None:
                return []
            try:
                async with asyncio.timeout(NODE_TIMEOUT_S):
                    return [
                        codec.decode(raw, Newest, NEWEST_BYTES_MAX) for raw in await request_newest(nonce)
                    ]
            except Refused, TimeoutError:
                return []

        responses_by_validator: dict[bytes, Newest] = {}
        for response in itertools.chain(*await asyncio.gather(*map(ask, self._nodes))):
            best_response = responses_by_validator.get(response.validator)
            if (
                response.nonce != nonce
                or response.validator not in self._validators
                or (best_response and best_response.height >= response.height)
            ):
                continue
            if is_signed(response, self._genesis.chain_id):
                responses_by_validator[response.validator] = response
        return responses_by_validator

    async def _tip(self) -> Header:
        """Return the newest certified header from the nodes. The height never decreases."""
        key = IDENTITIES.key(self._institution)
        responses = await asyncio.gather(*(self._fetch_header(node, key) for node in self._nodes))
        headers = [header for header in responses if header is not None]
        if len(headers) < TIPS_MIN:
            raise Refused(
                "custodian.too_few_nodes",
                f"{len(headers)} of {len(self._nodes)} nodes responded, but {TIPS_MIN} are required",
            )
        if self._newest_header is not None:
            headers.append(self._newest_header)
        headers_by_height: dict[int, Header] = {}
        for header in headers:
            if headers_by_height.setdefault(header.height, header) != header:
                raise Refused("custodian.fork", f"height {header.height}")
        self._newest_header = headers_by_height[max(headers_by_height)]
        return self._newest_header

    async def _fetch_header(self, node: StateSource, key: bytes) -> Header | None:
        """Return the header of a node's newest state proof, or None if it returns no valid proof."""
        try:
            async with asyncio.timeout(NODE_TIMEOUT_S):
                raw = await node.state_receipt(key, None, self._since)
            return self._verify_state_receipt(raw, key)[0]
        except Refused, TimeoutError:
            return None

    async def _fetch_value(self, key: bytes, at_header: Header) -> bytes | None:
        """Return a key's value in the state that the header commits to, from the first node that proves it."""
        last_error = Refused("custodian.too_few_nodes", "no node returned a valid state proof")
        for node in list(self._nodes):
            try:
                async with asyncio.timeout(NODE_TIMEOUT_S):
                    raw = await node.state_receipt(key, at_header.height - 1, self._since)
                header, value = self._verify_state_receipt(raw, key)
            except TimeoutError:
                last_error = Refused(
                    "rpc.timeout", f"a node returned no state proof within {NODE_TIMEOUT_S:g} s"
                )
            except Refused as refusal:
                last_error = refusal
            else:
                if header == at_header:
                    return value
                if header.height == at_header.height:
                    raise Refused("custodian.fork", f"height {at_header.height}")
            self._nodes.remove(node)
            self._nodes.append(node)
        raise last_error

    @property
    def _since(self) -> int | None:
        return None if self._trusted is None else self._trusted.height

    def _verify_state_receipt(self, raw: bytes, key: bytes) -> tuple[Header, bytes | None]:
        """Verify a receipt for this key, and return its header and value. Raises Refused `receipt.*`, `codec.*`."""
        trusted_hash = None if self._trusted is None else self._trusted.block_hash
        proven_fact = verify_receipt(raw, self._genesis, trusted_hash)
        receipt = decode_receipt(raw)
        if proven_fact.kind != "state" or proven_fact.key != key:
            raise Refused("receipt.invalid", "the receipt proves a different fact from the requested one")
        validators = validators_of(receipt, self._genesis)
        if validators is not None and receipt.top.height >= self._sealed_height:
            self._validators, self._sealed_height = validators, receipt.top.height
        return receipt.header, proven_fact.value
