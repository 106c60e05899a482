"""Prove state entries with validators' signatures, because a Merkle proof discloses other entries.

For example, an insurer requests the proof of a key whose hash begins like that of Ada's treatment at a clinic. That
proof would list her entry among its neighbours. The node therefore asks a quorum of validators to sign the one entry
instead. A validator signs only what its own copy of the ledger says. See docs/concepts/receipts.md.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import Header
from consilium.ledger.crypto import SIGNATURE_BYTES, SigningKey, verify
from consilium.ledger.errors import Refused
from consilium.ledger.receipt_format import (
    SignedStateStatement,
    StateStatement,
    decode_receipt,
    encode_receipt,
    entry_digest,
)
from consilium.ledger.state import STATE_KEY_BYTES_MAX
from consilium.ledger.validators import ValidatorSet
from consilium.node.peers.messages import LENGTH_BYTES, Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequest, PeerRequests, RequestFormat
from consilium.runtime.batching import Batcher
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s
from consilium.storage.chain import ChainStore

KEYS_PER_REQUEST_MAX: Final = 64
REQUESTS_PER_PEER_MAX: Final = 8
REQUESTS_MAX: Final = 64
SIGNING_TIMEOUT_S: Final = 2.0
"""How long a validator may take, which includes storing a block that the asking node already has."""
PAUSE_S: Final = 4.0
"""How long callers get an immediate error after the validators have failed to sign the newest state."""
TOO_FEW: Final = "too few validators have signed this entry in time"
CACHE_BYTES_MAX: Final = 4 * 1024 * 1024
KINDS: Final = frozenset({Kind.ENTRIES_REQUEST, Kind.ENTRY_SIGNATURES})
LIMITS: Final[dict[int, int]] = {
    Kind.ENTRIES_REQUEST: (KEYS_PER_REQUEST_MAX + 1) * (STATE_KEY_BYTES_MAX + LENGTH_BYTES),
    Kind.ENTRY_SIGNATURES: (KEYS_PER_REQUEST_MAX + 1) * SIGNATURE_BYTES,
}

StateKey = Annotated[bytes, msgspec.Meta(min_length=1, max_length=STATE_KEY_BYTES_MAX)]


class EntriesRequest(PeerRequest, frozen=True):
    """A request to sign the entries to which the header at `height` commits."""

    height: Annotated[int, msgspec.Meta(ge=1)]
    keys: Annotated[list[StateKey], msgspec.Meta(max_length=KEYS_PER_REQUEST_MAX)]


class EntrySignatures(codec.Wire, frozen=True):
    """The concatenated signatures, in the order of the keys, or None if the validator declines."""

    nonce: codec.Bytes16
    sealed: bytes | None


_FORMAT: Final = RequestFormat(
    EntriesRequest, Kind.ENTRIES_REQUEST, EntrySignatures, Kind.ENTRY_SIGNATURES, LIMITS
)


class Unsigned(Refused):
    """The error `rpc.no_quorum` or `rpc.busy`, if the validators have failed to sign."""


class SignedEntries:
    """Collects signatures for this node's callers, and signs for its peers. Use it from one event loop."""

    def __init__(
        self, node_key: SigningKey, store: ChainStore, peers: Peers, next_block: Callable[[], asyncio.Event]
    ) -> None:
        self._node_key, self._store, self._peers, self._next_block = node_key, store, peers, next_block
        self.requests = PeerRequests(
            _FORMAT,
            peers,
            lambda _, request: self._sign(request),
            total_max=REQUESTS_MAX,
            per_peer_max=REQUESTS_PER_PEER_MAX,
        )
        self._retry_s = 0.0
        self._batches = Batcher(self._collect_all, KEYS_PER_REQUEST_MAX, "rpc.busy")
        self._receipts: BoundedCache[bytes, bytes] = BoundedCache(CACHE_BYTES_MAX, len)
        """Signed receipts, by the checksum of the receipt that each replaces."""

    async def without_neighbours(self, raw: bytes) -> bytes:
        """Replace the Merkle proof of a state receipt with signatures.

        Raises Unsigned, or Refused `rpc.busy` if too many callers wait.
        """
        receipt = decode_receipt(raw)
        if not isinstance(receipt.statement, StateStatement):
            return raw
        if (signed_receipt := self._receipts.get(receipt.checksum)) is None:
            statement = await self._batches.call((receipt.header, receipt.statement))
            signed_receipt = encode_receipt(msgspec.structs.replace(receipt, statement=statement))
            self._receipts[receipt.checksum] = signed_receipt
        return signed_receipt

    async def _collect_all(
        self, entries: list[tuple[Header, StateStatement]]
    ) -> Sequence[SignedStateStatement | Exception]:
        positions_by_header: dict[Header, list[int]] = defaultdict(list)
        for position, (header, _) in enumerate(entries):
            positions_by_header[header].append(position)
        outcomes: dict[int, SignedStateStatement | Exception] = {}

        async def collect(header: Header, positions: list[int]) -> None:
            try:
                statements = await self._collect(header, [entries[position][1] for position in positions])
                outcomes.update(zip(positions, statements, strict=True))
            except Refused as refusal:
                outcomes.update(dict.fromkeys(positions, refusal))

        await asyncio.gather(*(collect(*group) for group in positions_by_header.items()))
        return [outcomes[position] for position in range(len(entries))]

    async def _collect(self, header: Header, entries: list[StateStatement]) -> list[SignedStateStatement]:
        validators = await asyncio.to_thread(self._store.validators, header.next_validators_hash)
        reachable_keys = {self._node_key.public, *self._peers.connected()}.intersection(validators.keys)
        if len(reachable_keys) < validators.quorum:
            raise Unsigned("rpc.no_quorum", "too few validators can be reached to sign this entry")
        if monotonic_s() < self._retry_s:
            raise Unsigned("rpc.busy", TOO_FEW)
        signatures_by_signer: dict[bytes, list[bytes]] = {}
        attempts = [asyncio.create_task(self._ask(signer, header, entries)) for signer in reachable_keys]
        try:
            for attempt in asyncio.as_completed(attempts):
                signatures_by_signer |= await attempt
                if len(signatures_by_signer) == validators.quorum:
                    return _signed_statements(entries, validators, signatures_by_signer)
        finally:
            for task in attempts:
                task.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)
        if (
            header.height == self._store.tip.height
        ):  # A caller could choose an old height that peers have pruned.
            self._retry_s = monotonic_s() + PAUSE_S
        raise Unsigned("rpc.busy", TOO_FEW)

    async def _ask(
        self, signer: bytes, header: Header, entries: list[StateStatement]
    ) -> dict[bytes, list[bytes]]:
        """Return a validator's signatures under its key, or nothing unless all of them are valid."""
        request = EntriesRequest(UNSENT, header.height, [entry.key for entry in entries])
        if signer == self._node_key.public:
            answer = await self._sign(request)
        else:
            answer = await self.requests.put(signer, request, SIGNING_TIMEOUT_S)
        if answer is None or len(answer) != len(entries) * SIGNATURE_BYTES:
            return {}
        signatures = [answer[start:][:SIGNATURE_BYTES] for start in range(0, len(answer), SIGNATURE_BYTES)]
        checks = (
            verify(signer, entry_digest(header, entry.key, entry.value), signature)
            for entry, signature in zip(entries, signatures, strict=True)
        )
        return {signer: signatures} if await asyncio.to_thread(all, checks) else {}

    async def _sign(self, request: EntriesRequest) -> bytes | None:
        """Sign this node's own values. Raises Refused `chain.*` if it no longer has that state."""
        try:
            async with asyncio.timeout(SIGNING_TIMEOUT_S):
                while self._store.tip.height < request.height and not (block := self._next_block()).is_set():
                    await block.wait()
        except TimeoutError:
            return None

        def signatures() -> bytes:
            header, state = self._store.header(request.height), self._store.state_at(request.height - 1)
            return b"".join(
                self._node_key.sign(entry_digest(header, key, state.get(key))) for key in request.keys
            )

        return await asyncio.to_thread(signatures)


def _signed_statements(
    entries: list[StateStatement], validators: ValidatorSet, signatures_by_signer: dict[bytes, list[bytes]]
) -> list[SignedStateStatement]:
    signers = sorted(signatures_by_signer)
    signer_bits = sum(1 << validators.keys.index(signer) for signer in signers)
    return [
        SignedStateStatement(
            entry.key,
            entry.value,
            list(validators.validators),
            signer_bits,
            b"".join(signatures_by_signer[signer][position] for signer in signers),
        )
        for position, entry in enumerate(entries)
    ]
