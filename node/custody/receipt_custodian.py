"""A custodian without a node: it keeps envelopes and shares, believes no node, and obeys on receipts of state.

What `custodian.Custodian` reads of a chain it reads here of *receipts*: each proves, with the genesis document alone,
that a key held its value, or none, in the state that one certified header commits to. All values of a release are of
the same header, the newest that at least TIPS_MIN nodes were asked for, so that one node that withholds blocks, or
falls behind, is found out by another. Whether it is new enough, validators say: their signed answers to a question of
the custodian's own come by way of the nodes (`consensus.freshness`), so that no node can keep a block from it for long.
While too few validators of a network know the question, the header's time is held against the custodian's clock; once a
quorum has answered, nothing less will do.

What that gives up: a node sees what its newest block did before the next one certifies it, a receipt only after. So a
revocation binds this custodian one block later. And nothing proves that a list is complete: decisions on whole
compartments are refused, those that name records are obeyed. docs/adr/0046.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from consilium.client.rpc.answers import Released
from consilium.client.session import Session
from consilium.consensus.freshness import NEWEST_BYTES_MAX, Newest, is_signed, middle, needed_height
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
"""So many nodes must show a certified header: one alone could keep the newest to itself."""
NODE_TIMEOUT_S: Final = 3.0
"""A node that proves nothing for so long is passed over, and asked last from then on."""
LOOK_S: Final = 0.05
"""So often the nodes are asked again that lack a block which a quorum has."""
NONCE_BYTES: Final = 16
RELEASE_TIMEOUT_S: Final = 60.0
"""One release at a time: whoever answers slowly each time must not keep all that follow waiting."""
KEYS_MAX: Final = 20_000
"""Of one release: some twenty for a verdict, about one for each further record."""


class StateSource(Protocol):
    """A node, as far as it is asked here: `client.rpc.RpcClient`."""

    async def state_receipt(self, key: bytes, height: int | None = None, since: int | None = None) -> bytes:
        """A receipt that a key held its value, or none, as of `height` (None: the newest certified)."""
        ...


class Trusted(NamedTuple):
    """A header that the verifier knows: its height, and its hash (32 bytes)."""

    height: int
    block_hash: bytes


class SessionSubmitter:
    """What `ReleaseReporter` submits by, where there is no node: the institution's session with somebody's."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def submit(self, operation: Operation) -> str:
        """Submit one operation, and wait until it is decided. Returns "ok", or the code of the refusal."""
        try:
            await self._session.submit([operation])
        except Refused as refusal:
            return refusal.code
        return OK


class SessionSpeaker(SessionSubmitter):
    """The name and the method that programs know."""

    async def say(self, operation: Operation) -> str:
        """As `submit`."""
        return await self.submit(operation)


@dataclass(slots=True)
class _View:
    """The state that one certified header commits to, as far as it was proved. Implements `custodian.Ledger`."""

    header: Header
    fetch: Callable[[bytes, Header], bytes | None]
    agreed_ms: int | None = None
    """The time by a quorum's clocks, where that has confirmed the header."""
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
                raise Refused("custodian.unlisted", f"it takes more than {KEYS_MAX} entries of state")
            self.values[key] = self.fetch(key, self.header)
        return self.values[key]

    def certified(self, key: bytes) -> bytes | None:
        return self.get(key)

    def records_in(self, patient: bytes, compartment: bytes) -> Iterable[bytes]:
        raise Refused("custodian.unlisted", f"compartment {compartment.hex()}")


class ReceiptCustodian:
    """See the module. `build` makes the custodian that reads this ledger; its share store and journal are its own.

    `nodes` are of different institutions. `institution` (16 bytes) is this custodian's. `trusted` is a header that it
    knows to be the chain's, such as the newest of its last run: retired validators forge nothing.
    """

    def __init__(
        self,
        genesis: Genesis,
        nodes: Sequence[StateSource],
        institution: bytes,
        build: Callable[[_View], Custodian],
        trusted: Trusted | None = None,
    ) -> None:
        if len(nodes) < TIPS_MIN:
            raise ValueError(f"a custodian without a node asks {TIPS_MIN} nodes at least")
        self._genesis = genesis
        self._nodes = list(nodes)
        self._institution = institution
        self._build = build
        self._trusted = trusted
        self._newest: Header | None = None
        self._validators = genesis.validator_set
        """Who sealed the newest header that was shown."""
        self._sealed_height = 0
        self._must_be_confirmed = False
        """A quorum has answered once: this network knows the question."""
        self._one_at_a_time = asyncio.Lock()

    async def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int = ENVELOPE_BYTES_MAX,
    ) -> Released:
        """As `Custodian.release`. Raises as that, and Refused `custodian.too_few_nodes`, `custodian.fork`,
        `custodian.unlisted`, `receipt.*`, `rpc.*`."""
        async with self._one_at_a_time:
            header, agreed_ms = await self._confirmed()
            loop = asyncio.get_running_loop()
            until_s = loop.time() + RELEASE_TIMEOUT_S

            def fetch(key: bytes, at: Header) -> bytes | None:
                asked = asyncio.run_coroutine_threadsafe(self._value(key, at), loop)
                try:
                    return asked.result(max(0.0, until_s - loop.time()))
                except TimeoutError:
                    asked.cancel()
                    raise Refused("rpc.timeout", "no node proved the entries of state in time") from None

            custodian = self._build(_View(header, fetch, agreed_ms))
            return await in_vault_thread(
                custodian.release, transaction, operation, signature, start, envelope_bytes_max
            )

    async def _confirmed(self) -> tuple[Header, int | None]:
        """The newest certified header, and the time by a quorum's clocks; None where too few validators know the
        question. Raises Refused `custodian.stale` where the nodes show less than a quorum has."""
        attempts = Retry(first_s=LOOK_S, within_s=NODE_TIMEOUT_S).schedule()
        header = await self._tip()
        answers = await self._witnesses()
        heights = {key: one.height for key, one in answers.items()}
        needed = needed_height(heights, (self._validators,))
        if needed is None:
            if not self._must_be_confirmed:
                return header, None
            quorum = self._validators.quorum
            raise Refused("custodian.stale", f"{len(answers)} validators answered, and {quorum} must")
        self._must_be_confirmed = True
        while header.height < needed:
            if not await attempts.pause():
                raise Refused(
                    "custodian.stale", f"the nodes show block {header.height}, a quorum has {needed}"
                )
            header = await self._tip()
        return header, middle(answers[key].time_ms for key in self._validators.keys if key in answers)[0]

    async def _witnesses(self) -> dict[bytes, Newest]:
        """Validators' answers to a fresh question, from all nodes together: the highest of each."""
        nonce = secrets.token_bytes(NONCE_BYTES)

        async def ask(node: StateSource) -> list[Newest]:
            newest = getattr(node, "newest", None)
            if newest is None:
                return []
            try:
                async with asyncio.timeout(NODE_TIMEOUT_S):
                    return [codec.decode(raw, Newest, NEWEST_BYTES_MAX) for raw in await newest(nonce)]
            except (Refused, TimeoutError):
                return []

        found: dict[bytes, Newest] = {}
        for one in itertools.chain(*await asyncio.gather(*map(ask, self._nodes))):
            known = found.get(one.validator)
            if (
                one.nonce != nonce
                or one.validator not in self._validators
                or (known and known.height >= one.height)
            ):
                continue
            if is_signed(one, self._genesis.chain_id):
                found[one.validator] = one
        return found

    async def _tip(self) -> Header:
        """The newest certified header that the nodes show. It never goes back."""
        key = IDENTITIES.key(self._institution)
        heard = await asyncio.gather(*(self._shown(node, key) for node in self._nodes))
        headers = [one for one in heard if one is not None]
        if len(headers) < TIPS_MIN:
            raise Refused(
                "custodian.too_few_nodes", f"{len(headers)} of {len(self._nodes)}, and {TIPS_MIN} must"
            )
        if self._newest is not None:
            headers.append(self._newest)
        by_height: dict[int, Header] = {}
        for one in headers:
            if by_height.setdefault(one.height, one) != one:
                raise Refused("custodian.fork", f"height {one.height}")
        self._newest = by_height[max(by_height)]
        return self._newest

    async def _shown(self, node: StateSource, key: bytes) -> Header | None:
        """The header that a node's newest state is proved against; None where it shows none, or a bad one."""
        try:
            async with asyncio.timeout(NODE_TIMEOUT_S):
                raw = await node.state_receipt(key, None, self._since)
            return self._proved(raw, key)[0]
        except (Refused, TimeoutError):
            return None

    async def _value(self, key: bytes, at: Header) -> bytes | None:
        """What a key held in the state that the header commits to, from the first node that proves it."""
        last = Refused("custodian.too_few_nodes", "no node proved an entry of state")
        for node in list(self._nodes):
            try:
                async with asyncio.timeout(NODE_TIMEOUT_S):
                    raw = await node.state_receipt(key, at.height - 1, self._since)
                header, value = self._proved(raw, key)
            except TimeoutError:
                last = Refused("rpc.timeout", f"a node proved no entry of state within {NODE_TIMEOUT_S:g} s")
            except Refused as refusal:
                last = refusal
            else:
                if header == at:
                    return value
                if header.height == at.height:
                    raise Refused("custodian.fork", f"height {at.height}")
            self._nodes.remove(node)
            self._nodes.append(node)
        raise last

    @property
    def _since(self) -> int | None:
        return None if self._trusted is None else self._trusted.height

    def _proved(self, raw: bytes, key: bytes) -> tuple[Header, bytes | None]:
        """The header and the value of a receipt of this key. Raises Refused `receipt.*`, `codec.*`."""
        trusted = None if self._trusted is None else self._trusted.block_hash
        proved = verify_receipt(raw, self._genesis, trusted)
        receipt = decode_receipt(raw)
        if proved.kind != "state" or proved.key != key:
            raise Refused("receipt.invalid", "it is of another fact than was asked for")
        validators = validators_of(receipt, self._genesis)
        if validators is not None and receipt.top.height >= self._sealed_height:
            self._validators, self._sealed_height = validators, receipt.top.height
        return receipt.header, proved.value
