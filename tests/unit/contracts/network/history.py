"""The life of a small network that the first release founded, block by block: what `test_history` executes again.

Five validators of four institutions. They do ordinary things, and others are refused in every way there is. They agree
on shared version 2, switch an application on, to another version, and off again; one switch lapses. Then they switch
to shared version 3, and publish documents. Keys, times and contents follow from labels, so each run makes the same
bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from consilium.appkit import plugins
from consilium.consensus.context import make_block
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.facts import FactKind
from consilium.contracts.kernel.operation import ID_BYTES, Contract, OperationSpec, Refusal, application_slot
from consilium.contracts.network import ballot, documents, quotas, rules
from consilium.contracts.network.documents import Supply, Withdraw
from consilium.contracts.network.rules import SHARED, Equipped, FoundRules, Rules, SwitchRules
from consilium.contracts.people import carried, identity
from consilium.contracts.registry import Rulebook
from consilium.contracts.writing.writing import Hide, PlaceOrder, Stop
from consilium.ledger import codec
from consilium.ledger.batch import VerifiedBatch, seal_batch
from consilium.ledger.block import Block, CommitCertificate, Seal, sign_seal
from consilium.ledger.execution import (
    LEAF_BYTES_MAX,
    OperationContext,
    Outcome,
    ReceiptLeaf,
    execute_genesis,
)
from consilium.ledger.genesis import GENESIS_VERSION, Genesis, genesis_block
from consilium.ledger.state import MemoryState
from consilium.ledger.transaction import VALIDITY_MAX_MS, Operation, Transaction, Verified, sign_transaction
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.ledger.weight import BLOCK_WEIGHT_MAX, NAME_BYTES, TRANSACTION_WEIGHT_MAX
from consilium.node.consensus.decided_blocks import VerifiedDecision
from consilium.node.consensus.executor import Executor
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import MemoryKV
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NOBODY, NORTH, PETRA, SOUTH, START_MS, WEST, Actor

MINUTE_MS: Final = 60_000
GARBAGE: Final = b"\xc1"
"""No MessagePack begins with it."""

EAST = w.actor("east")
SEATS: Final = (("north", NORTH), ("south", SOUTH), ("west", WEST), ("east", EAST), ("spare", NORTH))
"""The validators, and who runs them."""


# --- an application, in two versions --------------------------------------------------------------------------------


class Note(codec.Wire, frozen=True):
    """`notes.keep`: a number by the sender. `act` is by a key that is made for this note."""

    note: codec.Bytes16
    number: codec.Uint
    key: codec.Bytes32
    act: carried.CarriedAct | None


class Settle(codec.Wire, frozen=True):
    """`notes.settle`: uses up the fact that somebody keeps the note."""

    keeper: codec.Bytes16
    note: codec.Bytes16


class Share(codec.Wire, frozen=True):
    """`notes.share`: among so many; among none is a mistake of the contract."""

    among: codec.Uint


class Kept(codec.Wire, frozen=True):
    """What somebody keeps."""

    number: codec.Uint


NOTES = application_slot("notes", "notes", (ID_BYTES,), Kept, 16)
KEPT = FactKind("notes.kept")
KEPT_ALREADY = Refusal("notes.kept_already", "The note is kept already.", "Settle it first.")
NOT_KEPT = Refusal("notes.not_kept", "Nobody keeps the note.", "Compare the id.")


def noting(version: int) -> Contract:
    """It keeps numbers; version 2 keeps them doubled."""

    def keep(body: Note, context: OperationContext) -> None:
        if body.act is not None:
            bare = msgspec.structs.replace(body, act=None)
            carried.require(body.act, "notes.keep", bare, body.key, context, once=True)
        KEPT.make(context, body.note, context.time_ms + MINUTE_MS, KEPT_ALREADY)
        NOTES.put(context.state, Kept(body.number * version), context.sender)

    def settle(body: Settle, context: OperationContext) -> None:
        KEPT.use_up(context, body.keeper, body.note, NOT_KEPT)

    def share(body: Share, context: OperationContext) -> None:
        known = NOTES.get(context.state, context.sender) or Kept(0)
        NOTES.put(context.state, Kept(known.number // body.among), context.sender)

    operations = (
        OperationSpec("notes.keep", Note, keep),
        OperationSpec("notes.settle", Settle, settle),
        OperationSpec("notes.share", Share, share),
    )
    return Contract("notes", operations, (NOTES,), (), (KEPT_ALREADY, NOT_KEPT), version)


# --- a chain --------------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Page:
    """A block as the golden file shows it."""

    title: str
    decision: VerifiedDecision
    shown: dict[str, Any]


@dataclass(frozen=True)
class History:
    """All of it: the chain is in `store`."""

    genesis: Genesis
    pages: list[Page]
    store: ChainStore
    labels: Mapping[bytes, str]

    def height(self, title: str) -> int:
        """The height of the block with this title."""
        (found,) = (page.shown["height"] for page in self.pages if page.title == title)
        return int(found)


def found(who: Actor) -> Operation:
    """An institution in the genesis document."""
    roles: identity.Roles = ["authority", "issuer"] if who is WEST else ["author", "custodian", "manager"]
    body = identity.FoundInstitution(
        who.key.public, who.encryption_key, w.some_point(f"point/{who.name}"), roles
    )
    return Operation("identity.found", codec.encode(body))


def first_store(genesis: Genesis) -> ChainStore:
    """A chain of the genesis block alone."""
    kv = MemoryKV()
    outcome = execute_genesis(genesis, MemoryState(), plugins.registry())
    create_chain(kv, genesis_block(genesis), outcome, genesis.validator_set)
    return ChainStore(kv, genesis.chain_id)


def shown(executor: Executor, outcome: Outcome, labels: Mapping[bytes, str]) -> dict[str, Any]:
    """What came of the block that was committed last. Transactions in the order in which they were executed."""
    tip = executor.store.tip
    leaves = [codec.decode(leaf, ReceiptLeaf, LEAF_BYTES_MAX) for leaf in outcome.leaves]
    return {
        "height": tip.height,
        "contents": executor.store.header(tip.height).batches_root.hex(),
        "state_root": tip.state_root.hex(),
        "receipts_root": tip.receipts_root.hex(),
        "next_validators": tip.next_validators_hash.hex(),
        "transactions": {labels[bytes(one.transaction)]: one.code for one in leaves},
        "skipped": [f"{labels[bytes(identifier)]}: {code}" for identifier, code in outcome.skipped],
    }


@dataclass
class Writer:
    """Makes blocks and executes them as a node does."""

    book: Rulebook
    pages: list[Page] = field(default_factory=list)
    labels: dict[bytes, str] = field(default_factory=dict)
    sequence: int = 0

    def __post_init__(self) -> None:
        self.seats = {w.actor(f"validator {name}").key.public: name for name, _ in SEATS}
        validators = [Validator(self.seat(name).key.public, who.id) for name, who in SEATS]
        operations = [found(who) for who in (NORTH, SOUTH, WEST, EAST)]
        self.genesis = Genesis(GENESIS_VERSION, "history", START_MS, validators, operations)
        self.chain_id = self.genesis.chain_id
        self.executor = Executor(first_store(self.genesis), self.book)

    def seat(self, name: str) -> Actor:
        return w.actor(f"validator {name}")

    @property
    def time_ms(self) -> int:
        return self.executor.store.tip.time_ms

    def sign(
        self,
        label: str,
        who: Actor,
        *operations: Operation | codec.Wire,
        sender: bytes | None = None,
        valid_ms: int = 2 * MINUTE_MS,
    ) -> Verified[Transaction]:
        """A transaction with a label of its own, valid for so long after the newest block."""
        if label in self.labels.values():
            raise ValueError(f"two transactions are called {label!r}")
        signed = sign_transaction(
            who.key,
            chain_id=self.chain_id,
            sender=who.id if sender is None else sender,
            nonce=w.some(f"nonce/{label}"),
            valid_until=self.time_ms + valid_ms,
            operations=[one if isinstance(one, Operation) else operation(one) for one in operations],
        )
        self.labels[signed.id] = label
        return signed

    def seal(self, *transactions: Verified[Transaction]) -> VerifiedBatch:
        self.sequence += 1
        return seal_batch(self.seat("south").key, self.chain_id, self.sequence, list(transactions))

    def block(
        self,
        title: str,
        *transactions: Verified[Transaction],
        waited: Sequence[VerifiedBatch] = (),
        time_ms: int | None = None,
    ) -> None:
        """Decide and execute the next block: batches that waited, then these transactions."""
        context = self.executor.context
        batches = (*waited, *([self.seal(*transactions)] if transactions else []))
        at_ms = context.parent.time_ms + 1_000 if time_ms is None else time_ms
        block = make_block(context, [one.digest for one in batches], at_ms, context.primary(0))
        decision = VerifiedDecision(block, self.certificate(block, context.validators), batches)
        commit = self.executor.commit(block, decision.certificate, batches)
        told = shown(self.executor, commit.outcome, self.labels)
        self.pages.append(Page(title, decision, told))

    def certificate(self, block: Block, validators: ValidatorSet) -> CommitCertificate:
        seals = [
            Seal(
                place,
                sign_seal(self.seat(self.seats[key]).key, self.chain_id, block.height, 0, block.hash),
            )
            for place, key in enumerate(validators.keys[: validators.quorum])
        ]
        return CommitCertificate(block.height, 0, block.hash, seals)

    def enrolment(self, who: Actor, sponsor: Actor, kind: identity.EnrolledKind) -> identity.Enrol:
        digest = identity.enrolment_digest(
            chain_id=self.chain_id,
            sponsor=sponsor.id,
            kind=kind,
            key=who.key.public,
            encryption_key=who.encryption_key,
        )
        return identity.Enrol(kind, who.key.public, who.encryption_key, who.key.sign(digest))

    def vote(
        self,
        title: str,
        label: str,
        change: ballot.Change,
        *more: Verified[Transaction],
        proposal: bytes | None = None,
    ) -> None:
        """A block in which North proposes, and South and West approve, before anything else."""
        proposal = proposal or w.some(f"proposal/{label}")
        self.block(
            title,
            self.sign(f"north proposes {label}", NORTH, ballot.Propose(proposal, change)),
            self.sign(f"south approves {label}", SOUTH, ballot.Vote(proposal, True)),
            self.sign(f"west approves {label}", WEST, ballot.Vote(proposal, True)),
            *more,
        )


def operation(body: codec.Wire) -> Operation:
    """The operation that has such a body."""
    (name,) = (name for name, spec in _EVERYTHING.items() if spec.body is type(body))
    return Operation(name, codec.encode(body))


_EVERYTHING: Final = {
    **plugins.registry().operations,
    **{one.name: one for one in noting(1).operations},
}


# --- the story ------------------------------------------------------------------------------------------------------


def written(book: Rulebook) -> History:
    """The whole history, executed by these rules."""
    writer = Writer(book)
    for chapter in CHAPTERS:
        chapter(writer)
    return History(writer.genesis, writer.pages, writer.executor.store, writer.labels)


def _care(on: Writer) -> None:
    """Ordinary things, and what people are refused."""
    on.block(
        "people are enrolled",
        on.sign("north enrols petra", NORTH, on.enrolment(PETRA, NORTH, "patient")),
        on.sign("south enrols dora", SOUTH, on.enrolment(DORA, SOUTH, "practitioner")),
        on.sign("south enrols petra too", SOUTH, on.enrolment(PETRA, SOUTH, "patient")),
        on.sign("south enrols dora by a proof for north", SOUTH, on.enrolment(NOBODY, NORTH, "patient")),
        on.sign("a stranger enrols herself", NOBODY, on.enrolment(NOBODY, NOBODY, "patient")),
        on.sign("dora speaks for petra", DORA, w.granting("x", DORA), sender=PETRA.id),
    )
    on.block(
        "petra gets her compartments", on.sign("north opens petra's compartments", NORTH, w.opening(PETRA))
    )
    on.block(
        "a record is written",
        on.sign("north anchors a record", NORTH, w.anchoring("one", PETRA)),
        on.sign("west anchors a record without the role", WEST, w.anchoring("two", PETRA)),
        on.sign("petra lets south read", PETRA, w.granting("c", SOUTH)),
        on.sign("south lets itself read", SOUTH, w.granting("d", SOUTH)),
    )
    on.block(
        "a record is read",
        on.sign("south asks for the record", SOUTH, w.asking(records_=[w.record_id("one")])),
        on.sign("east asks for the record", EAST, w.asking(records_=[w.record_id("one")])),
        on.sign("petra takes it back", PETRA, w.revoking("c")),
    )


def _refusals(on: Writer) -> None:
    """What the kernel refuses, whatever it is about."""
    enrolled = on.enrolment(w.actor("dan"), NORTH, "practitioner")
    switch = SwitchRules("notes", 1, on.time_ms + MINUTE_MS)
    future = codec.encode([w.some("proposal/future"), [99, bytes(16)]])
    wide = codec.encode(w.revoking("c")).replace(b"\xc4\x10", b"\xc5\x00\x10", 1)
    on.block(
        "operations that are none",
        on.sign("of no name", NORTH, Operation("no.such", b"")),
        on.sign("of rules to come", NORTH, switch),
        on.sign("of rules to come, in garbage", NORTH, Operation("rules.switch", GARBAGE)),
        on.sign("of genesis to come", NORTH, FoundRules([Rules(SHARED, 2)])),
        on.sign("of an application to come", NORTH, keeping(on, "early")),
        on.sign("of an application to come, in garbage", NORTH, Operation("notes.keep", GARBAGE)),
        on.sign("of genesis", NORTH, found(w.actor("new"))),
        on.sign("in garbage", NORTH, Operation("identity.enrol", GARBAGE)),
        on.sign("in a longer spelling", PETRA, Operation("consent.revoke", wide)),
        on.sign("with a change that there is not", NORTH, Operation("governance.propose", future)),
        on.sign("the second of two is none", NORTH, enrolled, Operation("no.such", b"")),
    )
    twice = on.sign("twice in a block", SOUTH, on.enrolment(w.actor("app"), SOUTH, "application"))
    on.block(
        "transactions that do not count",
        waited=[
            on.seal(
                twice,
                on.sign("over", NORTH, enrolled, valid_ms=1_000),
                on.sign("too far ahead", NORTH, enrolled, valid_ms=VALIDITY_MAX_MS + 1_001),
            ),
            on.seal(twice),
        ],
    )
    heavy, ordinary = Operation("governance.vote", b""), Operation("identity.enrol", b"")
    longer = Operation("identity.enrol", bytes(19 * NAME_BYTES))
    full = TRANSACTION_WEIGHT_MAX // 1_000
    last = on.sign("the last has no room", NORTH, enrolled)
    on.block(
        "a block that is full to the last unit",
        waited=[
            on.seal(twice, on.sign("too heavy", NORTH, *[heavy] * (full + 1))),
            on.seal(
                *(
                    on.sign(f"heavy {number}", NORTH, *[heavy] * full)
                    for number in range(BLOCK_WEIGHT_MAX // TRANSACTION_WEIGHT_MAX - 2)
                )
            ),
            on.seal(
                on.sign("all but ten units", NORTH, *[heavy] * (full - 1), *[ordinary] * 3, longer),
                on.sign("ten units, whatever it is", NORTH, Operation("rules.switch", bytes(1_000))),
                on.sign("ten units more", NORTH, Operation("rules.switch", GARBAGE)),
            ),
            on.seal(last),
        ],
    )
    on.block("what had no room comes", waited=[on.seal(last)])


def _votes(on: Writer) -> None:
    """What institutions decide together without any new rules: quotas, and who is a validator."""
    small = quotas.Quotas(quotas.QUOTA_BYTES_MIN, quotas.QUOTA_BYTES_MIN)
    on.vote("quotas are lowered", "small quotas", ballot.ChangeQuotas(small))
    reading = w.asking(compartments=[w.compartment_of(PETRA)], purpose="PATRQT")
    on.block(
        "quotas are full",
        on.sign("north enrols beyond its quota", NORTH, on.enrolment(w.actor("pia"), NORTH, "patient")),
        on.sign("petra reads beyond her quota", PETRA, *[reading] * 32),
    )
    on.vote("quotas are raised", "large quotas", ballot.ChangeQuotas(quotas.DEFAULTS))
    on.vote("a validator leaves", "its removal", ballot.RemoveValidator(on.seat("spare").key.public))
    on.block("it still votes")
    on.block("it votes no more")


def _first_vote(on: Writer) -> None:
    """Shared version 2: by the second attempt."""
    change, first, second = ballot.ChangeSettings(settings.DEFAULTS), rules.first_vote(0), rules.first_vote(1)
    on.block(
        "the first vote is lost",
        on.sign("north proposes version 2", NORTH, ballot.Propose(first, change)),
        on.sign("south rejects version 2", SOUTH, ballot.Vote(first, False)),
        on.sign("east rejects version 2", EAST, ballot.Vote(first, False)),
        on.sign("petra votes", PETRA, ballot.Vote(first, True)),
    )
    early = on.sign(
        "north switches in the same block", NORTH, SwitchRules("notes", 1, on.time_ms + MINUTE_MS)
    )
    on.vote("the first vote is won", "version 2 again", change, early, proposal=second)


def _switches(on: Writer) -> None:
    """Shared version 2 is in force: an application comes, changes and goes."""
    start = on.time_ms
    one, two, off = (start + minutes * MINUTE_MS for minutes in (2, 6, 8))
    on.block(
        "shared version 2 is in force",
        on.sign("north enrols pia", NORTH, on.enrolment(w.actor("pia"), NORTH, "patient")),
        on.sign("north proposes notes", NORTH, SwitchRules("notes", 1, one)),
        on.sign("north proposes notes again", NORTH, SwitchRules("notes", 1, one)),
        on.sign("south means another time", SOUTH, SwitchRules("notes", 1, one + 1)),
        on.sign("petra proposes notes", PETRA, SwitchRules("notes", 1, one)),
        on.sign("north would go back", NORTH, SwitchRules(SHARED, 1, one)),
        on.sign("a switch in garbage", NORTH, Operation("rules.switch", GARBAGE)),
        on.sign("rules for genesis", NORTH, FoundRules([Rules(SHARED, 2)])),
        on.sign("notes are still unknown", NORTH, keeping(on, "second")),
    )
    switch(on, "notes are accepted", 1, one, (SOUTH, WEST))
    on.block(
        "version 2 of notes is proposed",
        on.sign("north proposes notes 2", NORTH, SwitchRules("notes", 2, start + 4 * MINUTE_MS)),
        on.sign("east has notes 2", EAST, Equipped("notes", 2, on.seat("east").key.public)),
    )
    waiting = on.seal(
        on.sign("a note that waited", NORTH, keeping(on, "waited", number=7), valid_ms=4 * MINUTE_MS),
        on.sign("a share that waited", NORTH, Share(0), valid_ms=4 * MINUTE_MS),
        on.sign("garbage that waited", NORTH, Operation("notes.keep", GARBAGE), valid_ms=4 * MINUTE_MS),
    )
    on.block(
        "the block that reaches the time",
        on.sign("notes come with the next block", NORTH, keeping(on, "third")),
        time_ms=one,
    )
    act = keeping(on, "carried", number=5, signed=True)
    on.block(
        "notes are in force",
        on.sign("south hands in an act", SOUTH, act),
        on.sign("south hands it in again", SOUTH, act),
        on.sign("east settles what south keeps", EAST, Settle(SOUTH.id, act.note)),
        on.sign("east settles it again", EAST, Settle(SOUTH.id, act.note)),
        waited=[waiting],
    )
    on.block(
        "version 2 of notes has lapsed",
        on.sign("west has notes 2 too late", WEST, Equipped("notes", 2, on.seat("west").key.public)),
        on.sign("petra keeps a note", PETRA, keeping(on, "petra", number=3)),
        time_ms=start + 4 * MINUTE_MS,
    )
    on.block(
        "notes run on in version 1",
        on.sign("north keeps a note in version 1", NORTH, keeping(on, "lapsed", number=4)),
        on.sign("north proposes notes 2 again", NORTH, SwitchRules("notes", 2, two)),
    )
    switch(on, "version 2 of notes is accepted", 2, two, (SOUTH, WEST))
    on.block("the time of version 2", time_ms=two)
    on.block(
        "version 2 of notes is in force",
        on.sign("north keeps a note in version 2", NORTH, keeping(on, "doubled", number=4)),
        *(
            on.sign(f"{who.name} ends notes", who, SwitchRules("notes", 0, off))
            for who in (NORTH, EAST, WEST)
        ),
    )
    on.block("the end of notes", time_ms=off)
    on.block(
        "notes are over",
        on.sign("notes are unknown again", NORTH, keeping(on, "late")),
        on.sign("petra lets south read again", PETRA, w.granting("e", SOUTH)),
    )
    on.block("the last block certifies the one before")


def _documents(on: Writer) -> None:
    """Shared version 3 is in force: institutions publish documents."""
    from_ms = on.time_ms + MINUTE_MS
    content = bytes(range(100)) * 200
    published, newer = w.publishing(NORTH, content), w.publishing(NORTH, b"shorter", version=2)
    pieces = [Supply(published.document, number, one) for number, one in enumerate(documents.cut(content))]
    on.block(
        "shared version 3 is proposed",
        on.sign("north proposes version 3 by a switch", NORTH, SwitchRules(SHARED, 3, from_ms)),
        on.sign("documents are still unknown", NORTH, *pieces),
    )
    switch(on, "shared version 3 is accepted", 3, from_ms, (SOUTH, WEST), SHARED)
    on.block("the time of shared version 3", time_ms=from_ms)
    on.block(
        "shared version 3 is in force",
        on.sign("south supplies some of north's document", SOUTH, pieces[1]),
        on.sign("north publishes without the bytes", NORTH, published),
        on.sign("north publishes", NORTH, *pieces, published),
        on.sign("south publishes it too", SOUTH, published),
        on.sign("petra supplies a document", PETRA, pieces[0]),
    )
    on.block(
        "a newer version is published",
        on.sign("north publishes a newer version", NORTH, Supply(newer.document, 0, b"shorter"), newer),
        on.sign("south withdraws what it supplied", SOUTH, Withdraw(published.document)),
        on.sign("south withdraws north's document", SOUTH, Withdraw(newer.document)),
    )
    on.block(
        "a document is withdrawn",
        on.sign("north withdraws the newer version", NORTH, Withdraw(newer.document)),
        on.sign("north changes the older one", NORTH, Supply(published.document, 0, b"?")),
    )
    on.block("another last block certifies the one before")


def _writing(on: Writer) -> None:
    """What version 3 does otherwise than version 2: it asks why somebody writes into a chart."""
    strange = w.anchoring("strange", PETRA, bundle="strange")
    on.block(
        "records have reasons",
        on.sign("north anchors another record", NORTH, w.anchoring("three", PETRA, bundle="three")),
        on.sign("south anchors without a reason", SOUTH, strange),
        on.sign("dora anchors for south", DORA, w.anchoring("four", PETRA, bundle="four")),
    )
    on.block(
        "petra decides",
        on.sign("petra hides what south wrote", PETRA, Hide(SOUTH.id, strange.bundle)),
        on.sign(
            "petra asks east to write",
            PETRA,
            PlaceOrder(w.some("order"), PETRA.id, EAST.id, on.time_ms + MINUTE_MS),
        ),
        on.sign("north stops south", NORTH, Stop(SOUTH.id)),
    )
    on.block(
        "east writes as it was asked",
        on.sign("east anchors", EAST, w.anchoring("five", PETRA, bundle="five")),
    )
    on.block("one more block certifies the one before")


CHAPTERS: Final[Sequence[Callable[[Writer], None]]] = (
    _care,
    _refusals,
    _votes,
    _first_vote,
    _switches,
    _documents,
    _writing,
)


def keeping(on: Writer, label: str, number: int = 1, *, signed: bool = False) -> Note:
    """A note, by its own key where it is `signed`."""
    own = w.actor(f"note {label}").key
    bare = Note(w.some(f"note/{label}"), number, own.public, None)
    if not signed:
        return bare
    not_after = START_MS + 60 * MINUTE_MS
    digest = carried.act_digest(
        chain_id=on.chain_id,
        operation="notes.keep",
        key=own.public,
        carrier=None,
        not_after=not_after,
        body=bare,
    )
    return msgspec.structs.replace(bare, act=carried.CarriedAct(None, not_after, own.sign(digest)))


def switch(
    on: Writer, title: str, version: int, from_ms: int, approving: Sequence[Actor], name: str = "notes"
) -> None:
    """A block in which others approve a switch, and three nodes say that they have the version."""
    on.block(
        title,
        *(
            on.sign(f"{who.name} approves {name} {version}", who, SwitchRules(name, version, from_ms))
            for who in approving
        ),
        *(
            on.sign(
                f"{who.name} is equipped with {name} {version}",
                who,
                Equipped(name, version, on.seat(who.name).key.public),
            )
            for who in (NORTH, SOUTH, WEST)
        ),
    )
