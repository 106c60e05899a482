"""Fixtures and sample data that `test_replication.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from functools import cache
from types import SimpleNamespace
from typing import Any

import msgspec

from consilium.client.crypto.envelope import Context, HeaderFields, envelope_digest, envelope_hasher
from consilium.client.crypto.records import AuthorKeys, seal
from consilium.client.crypto.sharing import make_compartment
from consilium.contracts.erasure import erasure_types
from consilium.contracts.records import records, sharings, tombstones
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault
from consilium.ledger.execution import Event
from consilium.ledger.state import MemoryState
from consilium.ledger.transaction import Operation
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.custody.eraser import Eraser
from consilium.node.custody.peer_messages import LIMITS, EnvelopePiece
from consilium.node.custody.replication import Replicator
from consilium.node.peers.messages import Kind
from consilium.storage.chain import Place
from consilium.storage.kv import MemoryKV
from consilium.storage.shares import ShareVault
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.pending_attestations import PendingErasures
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import PrivateDataIndex
from consilium.testkit.memory.chain import FakePeers

INSTITUTIONS = [bytes([number]) * 16 for number in range(1, 5)]
KEYS = [SigningKey(bytes([number]) * 32).public for number in range(1, 5)]
VALIDATORS = ValidatorSet([Validator(key, one) for key, one in zip(KEYS, INSTITUTIONS, strict=True)])
COMPARTMENT = b"c" * 16
PATIENT = b"p" * 16
SECRET = make_compartment(threshold=1, custodian_count=1)
AUTHOR = AuthorKeys(SigningKey(b"s" * 32), SECRET.point)
NOW_MS = 10_000_000
GRACE_MS = 60_000


@cache
def sealed(number: int, size: int = 300) -> bytes:
    context = Context(b"n" * 32, number.to_bytes(16, "big"), COMPARTMENT, 0, INSTITUTIONS[1])
    payload = hashlib.sha256(b"%d" % number).digest() * (size // 32)
    return seal(payload, context, SECRET.point, AUTHOR, [], HeaderFields("Binary", "1", "x")).envelope


class Chain:
    """Events and state of anchors, as a ChainStore has them."""

    def __init__(self) -> None:
        self._values: dict[bytes, bytes] = {}
        self._events: list[tuple[Place, Event]] = []
        epoch = records.Epoch(list(SECRET.commitments), [INSTITUTIONS[0]], 5)
        key = records.EPOCHS.key(COMPARTMENT, records.epoch_bytes(0))
        self._values[key] = codec.encode(epoch)
        compartment = records.Compartment(PATIENT, True, b"m" * 32, 0)
        self._values[records.COMPARTMENTS.key(COMPARTMENT)] = codec.encode(compartment)
        opened = records.PatientCompartments([COMPARTMENT])
        self._values[records.PATIENTS.key(PATIENT)] = codec.encode(opened)

    @property
    def state(self) -> MemoryState:
        return MemoryState(self._values)

    def place(self, custodians: Sequence[bytes], threshold: int) -> None:
        """Give the compartment other custodians, as re-sharing does."""
        epoch = records.Epoch([SECRET.point] * threshold, list(custodians), 5)
        self._values[records.EPOCHS.key(COMPARTMENT, records.epoch_bytes(0))] = codec.encode(epoch)
        data = codec.encode(sharings.Reshared(COMPARTMENT, 0, 1, list(custodians)))
        event = Event(sharings.RESHARED.name, [PATIENT], b"t" * 32, 0, NOW_MS, data)
        self._events.append((Place(len(self._events) + 1, 0), event))

    def anchor(self, number: int, envelope: bytes) -> bytes:
        """By institution 2, in a compartment of which institution 1 is custodian."""
        identifier = number.to_bytes(16, "big")
        digest = envelope_digest(envelope)
        record = records.Record(COMPARTMENT, [], 0, INSTITUTIONS[1], b"b" * 16, 0, b"a" * 32, digest, NOW_MS)
        self._values[records.RECORDS.key(identifier)] = codec.encode(record)
        data = codec.encode(records.Anchored(identifier, COMPARTMENT, [], b"b" * 16, 0, 1))
        event = Event(records.ANCHORED.name, [PATIENT, INSTITUTIONS[1]], b"t" * 32, 0, NOW_MS, data)
        self._events.append((Place(len(self._events) + 1, 0), event))
        return digest

    def erase(self, told: erasure_types.Erased) -> None:
        """As the contract leaves it: commitments blank, or a tombstone; and the event."""
        for identifier in told.records or []:
            known = records.RECORDS.get(self.state, identifier)
            assert known is not None
            blank = msgspec.structs.replace(known, anchor=bytes(32), envelope=bytes(32))
            self._values[records.RECORDS.key(identifier)] = codec.encode(blank)
        stone = tombstones.Tombstone(told.erasure, told.epoch or 65_535, NOW_MS, [])
        stones = codec.encode(tombstones.Tombstones([stone]))
        if told.records is None and told.compartment is None:
            self._values[tombstones.ERASED_PATIENTS.key(told.patient)] = stones
        elif told.compartment is not None:
            self._values[tombstones.ERASED_COMPARTMENTS.key(told.compartment)] = stones
        erasure = erasure_types.Erasure(
            patient=told.patient,
            requested_by=told.patient,
            records=told.records,
            compartment=told.compartment,
            epoch=told.epoch,
            basis="consent-withdrawn",
            outcome="carried-out",
            requested_ms=NOW_MS,
            due_ms=NOW_MS,
            carried_out_ms=NOW_MS,
            kept=[],
            holders=INSTITUTIONS[:2],
            attested=[],
        )
        self._values[erasure_types.ERASURES.key(told.erasure)] = codec.encode(erasure)
        data = codec.encode(told)
        event = Event(erasure_types.CARRIED.name, [PATIENT, told.erasure], b"t" * 32, 0, NOW_MS, data)
        self._events.append((Place(len(self._events) + 1, 0), event))

    def attest(self, erasure: bytes, institution: bytes) -> None:
        known = erasure_types.ERASURES.get(self.state, erasure)
        assert known is not None
        attested = msgspec.structs.replace(known, attested=[*known.attested, institution])
        self._values[erasure_types.ERASURES.key(erasure)] = codec.encode(attested)

    base = 0
    events_base = property(lambda self: self.base)
    time_ms = NOW_MS

    @property
    def tip(self) -> Any:
        return SimpleNamespace(height=len(self._events), time_ms=self.time_ms)

    def state_rows(self, after: bytes = b"", limit: int | None = None) -> list[tuple[bytes, bytes, bytes]]:
        return [(key, key, value) for key, value in sorted(self._values.items()) if key > after][:limit]

    def events_of(self, subject: bytes, after: Place, limit: int) -> list[tuple[Place, Event]]:
        return [one for one in self.events(after, len(self._events)) if subject in one[1].subjects][:limit]

    def events(self, after: Place, limit: int) -> list[tuple[Place, Event]]:
        return [(place, event) for place, event in self._events if place > after][:limit]

    def may_have_events(self, after: Place) -> bool:
        return bool(self.events(after, 1))

    def events_of_kinds(self, after: Place, limit: int, kinds: Sequence[str]) -> tuple[list[Event], Place]:
        page = self.events(after, limit)
        return [event for _, event in page if event.kind in kinds], page[-1][0] if page else after


ERASURE = b"e" * 16


class FakeSubmitter:
    """Has the chain decide what it is told, or refuses."""

    def __init__(self, chain: Chain, institution: bytes, code: str = "ok") -> None:
        self.submitted: list[Operation] = []
        self.code = code
        self._chain, self.institution = chain, institution

    async def submit(self, operation: Operation) -> str:
        self.submitted.append(operation)
        if self.code == "ok":
            self._chain.attest(ERASURE, self.institution)
        return self.code


class Node:
    """One institution's replicator and vault, joined to others by `net`. `keep` makes another vault on its store.

    Its peers are of an earlier release, which sends only chunks, until a test sets `about`.
    """

    def __init__(
        self,
        net: dict[bytes, Node],
        place: int,
        chain: Chain,
        keep: Callable[[MemoryKV], EnvelopeStore] | None = None,
    ) -> None:
        self.key = KEYS[place]
        self.store = MemoryKV()
        self.now_ms = NOW_MS
        self.vault: EnvelopeStore = Vault(
            self.store, envelope_digest, create=True, hasher=envelope_hasher, clock_ms=lambda: self.now_ms
        )
        if keep is not None:
            self.vault = keep(self.store)
        self.index = AnchorIndex(self.store)
        self.faults: list[tuple[bytes, PeerFault]] = []
        self.asked = 0
        self.tamper: Callable[[EnvelopePiece], EnvelopePiece] = lambda piece: piece
        self.silent = False
        self.about = ""
        self._net = net
        self._tasks: set[asyncio.Future[None]] = set()
        net[self.key] = self
        parts: Any = SimpleNamespace(chain=chain)
        self.shares = ShareVault(MemoryKV(), create=True)
        self.owed = PendingErasures(self.store)
        self.letters = PrivateDataIndex(self.store)
        self.submitter = FakeSubmitter(chain, INSTITUTIONS[place])
        self.forgotten: list[tuple[bytes, int]] = []
        self.cleared = 0
        self.eraser = Eraser(
            institution=INSTITUTIONS[place],
            chain=parts.chain,
            vault=self.vault,
            shares=self.shares,
            index=self.index,
            pending_erasures=self.owed,
            submitter=self.submitter,
            forget_share=lambda compartment, epoch: self.forgotten.append((compartment, epoch)),
            clear_other_stores=self._clear,
        )
        self.replicator = Replicator(
            institution=INSTITUTIONS[place],
            chain=parts.chain,
            vault=self.vault,
            index=self.index,
            validators=lambda: VALIDATORS,
            peers=FakePeers(self.send, lambda: frozenset(key for key in net if key != self.key), self.faults),
            clock_ms=lambda: self.now_ms,
            grace_ms=GRACE_MS,
            eraser=self.eraser,
            key=self.key,
            is_private_data=self.letters.has_envelope,
            capabilities_of=lambda peer: self.about,
            holds_share=lambda compartment, epoch: self.shares.share(compartment, epoch) is not None,
        )
        for key in KEYS:
            self.replicator.tip_claimed(key, 0)

    def _clear(self) -> None:
        self.cleared += 1

    def send(self, peer: bytes, kind: int, body: bytes) -> bool:
        assert len(body) <= LIMITS[kind]
        target = self._net.get(peer)
        if target is None:
            return False
        if kind in (Kind.ENVELOPE_REQUEST, Kind.HOLDINGS_ASK):
            self.asked += 1
        elif self.silent:
            return True
        elif kind == Kind.ENVELOPE_PIECE:
            piece = codec.decode(body, EnvelopePiece, LIMITS[kind])
            body = codec.encode(self.tamper(piece))
        task: asyncio.Future[None] = asyncio.ensure_future(self._deliver(target, kind, body))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return True

    async def _deliver(self, target: Node, kind: int, body: bytes) -> None:
        try:
            await target.replicator.handle(self.key, kind, body)
        except PeerFault as fault:
            target.faults.append((self.key, fault))

    def put(self, envelope: bytes) -> bytes:
        digest = envelope_digest(envelope)
        self.vault.put_many([(digest, envelope)])
        return digest


async def rounds(*nodes: Node) -> None:
    for node in nodes:
        await node.replicator.round()
