"""A harness for contract tests: three institutions, two patients, two practitioners and an application.

Each transaction is signed and executed in a block of its own, one second after the previous block.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from consilium.appkit import plugins
from consilium.client.crypto import group
from consilium.client.wallet.classes import class_commitment
from consilium.consensus.evidence import Evidence, make_evidence
from consilium.consensus.messages import sign_commit
from consilium.contracts.access import (
    access,
    consent,
)
from consilium.contracts.kernel.classes import (
    CLASSES,
    GENERAL,
)
from consilium.contracts.network import ballot, documents
from consilium.contracts.network.admission import Admit
from consilium.contracts.network.replacement import ReplaceKey, replacement_digest
from consilium.contracts.network.withdrawal import WithdrawProposal
from consilium.contracts.people import identity
from consilium.contracts.people.attestation import (
    Attestation,
    attestation_digest,
)
from consilium.contracts.records import records
from consilium.contracts.registry import Registry
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey, Tag
from consilium.ledger.execution import (
    ANCESTORS_MAX,
    Event,
    Outcome,
    ReceiptLeaf,
    execute,
    execute_genesis,
)
from consilium.ledger.genesis import GENESIS_VERSION, Genesis
from consilium.ledger.state import MemoryState
from consilium.ledger.transaction import Operation, Transaction, Verified, identity_of, sign_transaction
from consilium.ledger.validators import Validator, ValidatorSet

START_MS = 1_700_000_000_000
STEP_MS = 1_000
DAY_MS = 24 * 60 * 60 * 1000


# The codec caches a type's limits on first use. Load them now, so that a test that lowers a limit cannot affect
# later tests.
_everything = plugins.registry()
for _kind in [slot.kind for slot in _everything.slots.values()] + [
    spec.body for spec in _everything.operations.values()
]:
    codec.fits(b"", _kind)

_POINT = Tag("test/point")


def _expect(condition: bool, message: str) -> None:
    if not condition:
        raise AssertionError(message)


def some_point(label: str) -> bytes:
    """Return a curve point that is derived from the label."""
    return group.multiply_base(group.hash_to_scalar(_POINT, label.encode()))


def some(label: str, size: int = 16) -> bytes:
    """Return pseudorandom bytes that are derived from the label."""
    return hashlib.sha256(label.encode()).digest()[:size]


@dataclass(frozen=True)
class Actor:
    """A test identity with one signing key."""

    name: str
    key: SigningKey
    id: bytes

    @property
    def encryption_key(self) -> bytes:
        return some(f"encryption/{self.name}", 32)


def actor(name: str) -> Actor:
    key = SigningKey(some(f"seed/{name}", 32))
    return Actor(name, key, identity_of(key.public))


NORTH, SOUTH, WEST = actor("north"), actor("south"), actor("west")
PETRA, PAUL = actor("petra"), actor("paul")
DORA, DAN = actor("dora"), actor("dan")
APP = actor("app")
NOBODY = actor("nobody")

ROLES: dict[str, list[identity.Role]] = {
    "north": ["author", "custodian", "manager"],
    "south": ["author", "custodian", "manager"],
    "west": ["authority", "issuer"],
}


def founding_operation(institution: Actor) -> identity.FoundInstitution:
    author_point = some_point(f"point/{institution.name}")
    return identity.FoundInstitution(
        institution.key.public, institution.encryption_key, author_point, ROLES[institution.name]
    )


@dataclass
class ContractHarness:
    """An in-memory ledger that executes each transaction in its own block."""

    state: MemoryState = field(default_factory=MemoryState)
    registry: Registry = field(default_factory=plugins.registry)
    time_ms: int = START_MS
    height: int = 0
    counter: int = 0
    events: list[Event] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.validators = ValidatorSet([Validator(NORTH.key.public, NORTH.id)])
        operations = [self.operation(founding_operation(institution)) for institution in (NORTH, SOUTH, WEST)]
        self.genesis = Genesis(GENESIS_VERSION, "test", START_MS, self.validators.validators, operations)  # type: ignore[arg-type]
        self._apply(execute_genesis(self.genesis, self.state, self.registry))

    @property
    def chain_id(self) -> bytes:
        return self.genesis.chain_id

    def operation(self, body: codec.Wire) -> Operation:
        (name,) = (name for name, spec in self.registry.operations.items() if spec.body is type(body))
        return Operation(name, codec.encode(body))

    def sign(self, who: Actor, *bodies: codec.Wire, sender: bytes | None = None) -> Verified[Transaction]:
        self.counter += 1
        return sign_transaction(
            who.key,
            chain_id=self.chain_id,
            sender=who.id if sender is None else sender,
            nonce=self.counter.to_bytes(16, "big"),
            valid_until=self.time_ms + 60_000,
            operations=[self.operation(body) for body in bodies],
        )

    def block(self, transactions: Sequence[Verified[Transaction]]) -> Outcome:
        self.time_ms += STEP_MS
        self.height += 1
        outcome = execute(
            chain_id=self.chain_id,
            height=self.height,
            time_ms=self.time_ms,
            transactions=transactions,
            state=self.state,
            seen=frozenset(),
            contracts=self.registry,
            validators=self.validators,
            ancestor=self.ancestor,
        )
        _expect(not outcome.skipped, f"the block skipped {outcome.skipped}")
        self._apply(outcome)
        return outcome

    def ancestor(self, height: int) -> bytes | None:
        """Return a synthetic hash for a recent block, or None if the height is out of range."""
        is_recent = self.height - ANCESTORS_MAX <= height < self.height
        return some(f"block/{height}", 32) if is_recent else None

    def _apply(self, outcome: Outcome) -> None:
        self.state.apply(outcome.changes)
        self.events = [codec.decode(codec.encode(event), Event, 64 * 1024) for event in outcome.events]

    def leaf(self, who: Actor, *bodies: codec.Wire, sender: bytes | None = None) -> ReceiptLeaf:
        """Execute the operations as one transaction, and return its receipt leaf."""
        return self._execute(who, bodies, sender)[0]

    def ok(self, who: Actor, *bodies: codec.Wire, sender: bytes | None = None) -> ReceiptLeaf:
        leaf, error_text = self._execute(who, bodies, sender)
        _expect(leaf.code == "ok", f"the transaction was refused: {error_text}")
        return leaf

    def refused(self, who: Actor, *bodies: codec.Wire, sender: bytes | None = None) -> str:
        old_state = dict(self.state.values)
        leaf = self.leaf(who, *bodies, sender=sender)
        _expect(leaf.code != "ok", "the transaction was accepted")
        _expect(self.state.values == old_state, "a refused transaction changed the state")
        _expect(not self.events, "a refused transaction emitted events")
        return leaf.code

    def _execute(
        self, signer: Actor, bodies: Sequence[codec.Wire], sender: bytes | None
    ) -> tuple[ReceiptLeaf, str]:
        """Execute a transaction, and return its receipt leaf and the contract's error text."""
        outcome = self.block([self.sign(signer, *bodies, sender=sender)])
        error_text = "; ".join(str(error) for _, error in outcome.refusals)
        return codec.decode(outcome.leaves[0], ReceiptLeaf, 1 << 20), error_text

    # --- Common steps -------------------------------------------------------------------------------------------------

    def enrolment(self, who: Actor, sponsor: Actor, kind: identity.EnrolledKind) -> identity.Enrol:
        digest = identity.enrolment_digest(
            chain_id=self.chain_id,
            sponsor=sponsor.id,
            kind=kind,
            key=who.key.public,
            encryption_key=who.encryption_key,
        )
        return identity.Enrol(kind, who.key.public, who.encryption_key, who.key.sign(digest))

    def populate(self) -> ContractHarness:
        """Enrol all test actors, and open Petra's and Paul's compartments."""
        self.ok(NORTH, self.enrolment(PETRA, NORTH, "patient"))
        self.ok(SOUTH, self.enrolment(PAUL, SOUTH, "patient"))
        self.ok(SOUTH, self.enrolment(DORA, SOUTH, "practitioner"))
        self.ok(NORTH, self.enrolment(DAN, NORTH, "practitioner"))
        self.ok(SOUTH, self.enrolment(APP, SOUTH, "application"))
        self.ok(NORTH, opening(PETRA))
        self.ok(SOUTH, opening(PAUL, custodian=SOUTH))
        return self

    def ask(
        self,
        who: Actor,
        *,
        records_: Sequence[bytes] = (),
        compartments: Sequence[bytes] = (),
        purpose: str = "TREAT",
    ) -> access.Decision:
        leaf = self.ok(who, asking(records_=records_, compartments=compartments, purpose=purpose))
        return codec.decode(leaf.results[0], access.Decision, 1 << 16)


def settle(world: ContractHarness, institution: Actor, status: identity.Status = "active") -> None:
    """Write an institution with the given status directly into the state, without a vote."""
    account = identity.Identity(
        kind="institution",
        status=status,
        sponsor=None,
        keys=[institution.key.public],
        encryption_key=institution.encryption_key,
        author_point=some_point(f"point/{institution.name}"),
        roles=["author"],
        since_ms=world.time_ms,
    )
    world.state.values[identity.IDENTITIES.key(institution.id)] = codec.encode(account)
    key_entry = identity.KeyEntry(institution.id, world.time_ms, None)
    world.state.values[identity.KEYS.key(institution.key.public)] = codec.encode(key_entry)


def sign_operations(
    world: ContractHarness, signer: Actor, operations: list[Operation], time_ms: int
) -> Verified[Transaction]:
    """Sign a transaction that is valid at `time_ms`. Its operations need not be registered."""
    return sign_transaction(
        signer.key,
        chain_id=world.chain_id,
        sender=signer.id,
        nonce=bytes(16),
        valid_until=time_ms + 60_000,
        operations=operations,
    )


def publishing(
    publisher: Actor, content: bytes, name: str = "claims.rules", version: int = 1
) -> documents.Publish:
    """Return the operation that publishes a document with this content."""
    digest = documents.document_digest(publisher.id, name, version, "text/plain", content)
    return documents.Publish(digest, name, version, "text/plain", len(content))


def compartment_of(patient: Actor, code: int = GENERAL) -> bytes:
    return some(f"compartment/{patient.name}" + (f"/{code}" if code else ""))


CLASS_CHAIN = bytes(32)
"""The chain ID that tests use in commitments to sensitivity categories. It is arbitrary, because the ledger never opens
those commitments.
"""


def opening(patient: Actor, custodian: Actor = NORTH) -> records.OpenCompartments:
    """Return the operation that opens a compartment for every sensitivity category.

    The general compartment has one custodian, and the others have a threshold of two of two.
    """
    other_custodian = SOUTH if custodian is NORTH else NORTH
    compartments = []
    for code in CLASSES:
        compartment_id = compartment_of(patient, code)
        blinding = some(f"blinding/{patient.name}/{code}", 32)
        commitment_points = [some_point(f"C/{patient.name}")]
        if code != GENERAL:
            commitment_points = [some_point(f"C/{patient.name}/{code}/{i}") for i in range(2)]
        compartments.append(
            records.NewCompartment(
                compartment_id,
                code == GENERAL,
                class_commitment(CLASS_CHAIN, patient.id, compartment_id, code, blinding),
                commitment_points,
                [custodian.id, other_custodian.id][: len(commitment_points)],
            )
        )
    return records.OpenCompartments(
        patient.id, sorted(compartments, key=lambda new_compartment: new_compartment.compartment)
    )


def record_id(label: str) -> bytes:
    return some(f"record/{label}")


def anchoring(
    label: str,
    patient: Actor,
    *,
    bundle: str = "b",
    position: int = 0,
    count: int = 1,
    epoch: int = 0,
    classes: Sequence[int] = (GENERAL,),
) -> records.AnchorRecord:
    return records.AnchorRecord(
        record=record_id(label),
        compartment=compartment_of(patient, classes[0]),
        also=sorted(compartment_of(patient, code) for code in classes[1:]),
        epoch=epoch,
        bundle=some(f"bundle/{bundle}"),
        position=position,
        count=count,
        anchor=some(f"anchor/{label}", 32),
        envelope=some(f"envelope/{label}", 32),
    )


def granting(
    label: str,
    grantee: Actor | bytes | None,
    *,
    patient: Actor = PETRA,
    purposes: Sequence[str] | None = ("TREAT",),
    compartments: list[bytes] | None = None,
    effect: consent.Effect = "permit",
    not_before: int = 0,
    not_after: int = START_MS + 30 * DAY_MS,
    transferable: bool = False,
) -> consent.GrantConsent:
    """Return a consent with one provision for an actor, a team ID, or everyone (None)."""
    return consent.GrantConsent(
        some(f"consent/{label}"),
        patient.id,
        [
            provision(
                grantee,
                purposes=purposes,
                compartments=compartments,
                effect=effect,
                not_before=not_before,
                not_after=not_after,
            )
        ],
        transferable=transferable,
    )


def provision(
    grantee: Actor | bytes | None,
    *,
    depth: int = 0,
    purposes: Sequence[str] | None = ("TREAT",),
    compartments: list[bytes] | None = None,
    effect: consent.Effect = "permit",
    not_before: int = 0,
    not_after: int = START_MS + 30 * DAY_MS,
    conditional: bool = False,
) -> consent.Provision:
    grantee_id = grantee.id if isinstance(grantee, Actor) else grantee
    return consent.Provision(
        depth,
        effect,
        None if grantee_id is None else [grantee_id],
        None if purposes is None else list(purposes),
        compartments,
        not_before,
        not_after,
        conditional,
    )


def attested(
    world: ContractHarness,
    sender: Actor,
    body: codec.Wire,
    field_name: str,
    cosigner: Actor,
    key: Actor | None = None,
) -> codec.Wire:
    """Return the body with the co-signature of `cosigner` in the named field."""
    (name,) = (name for name, spec in world.registry.operations.items() if spec.body is type(body))
    unsigned_body = msgspec.structs.replace(body, **{field_name: None})
    digest = attestation_digest(chain_id=world.chain_id, sender=sender.id, operation=name, body=unsigned_body)
    signer = key or cosigner
    attestation = Attestation(cosigner.id, signer.key.public, signer.key.sign(digest))
    return msgspec.structs.replace(unsigned_body, **{field_name: attestation})


def revoking(label: str) -> consent.RevokeConsent:
    return consent.RevokeConsent(some(f"consent/{label}"))


def asking(
    *, records_: Sequence[bytes] = (), compartments: Sequence[bytes] = (), purpose: str = "TREAT"
) -> access.AccessRequest:
    return access.AccessRequest(
        list(records_) or None, list(compartments) or None, purpose, some("ephemeral", 32)
    )


def proposing(label: str, change: ballot.Change) -> ballot.Propose:
    return ballot.Propose(some(f"proposal/{label}"), change)


def voting(label: str, *, approve: bool = True) -> ballot.Vote:
    return ballot.Vote(some(f"proposal/{label}"), approve)


def admitting(world: ContractHarness, institution: Actor, validator: Actor | None) -> Admit:
    key = None if validator is None else validator.key.public
    return Admit(
        some("proposal/admit"), ballot.AdmitMember(institution.name, admission(world, institution), key)
    )


def withdrawing(label: str) -> WithdrawProposal:
    return WithdrawProposal(some(f"proposal/{label}"))


def replacing(world: ContractHarness, institution: Actor, old: Actor, new: Actor) -> ReplaceKey:
    digest = replacement_digest(
        chain_id=world.chain_id, institution=institution.id, old=old.key.public, new=new.key.public
    )
    return ReplaceKey(old.key.public, new.key.public, old.key.sign(digest), new.key.sign(digest))


def ready(world: ContractHarness, candidate: Actor, institution: Actor, height: int) -> ballot.Ready:
    block_hash = some(f"block/{height}", 32)
    digest = ballot.ready_digest(
        chain_id=world.chain_id,
        key=candidate.key.public,
        institution=institution.id,
        height=height,
        block_hash=block_hash,
    )
    return ballot.Ready(candidate.key.public, height, block_hash, candidate.key.sign(digest))


def evidence(world: ContractHarness, validator: Actor, height: int, view: int = 0) -> Evidence:
    first_commit, second_commit = (
        sign_commit(validator.key, world.chain_id, height, view, some(f"block/{label}", 32))
        for label in ("one", "other")
    )
    return make_evidence(first_commit, second_commit)


def admission(world: ContractHarness, institution: Actor) -> ballot.AdmitInstitution:
    author_point = some_point(f"point/{institution.name}")
    roles: list[identity.Role] = ["author"]
    digest = ballot.admission_digest(
        chain_id=world.chain_id,
        key=institution.key.public,
        encryption_key=institution.encryption_key,
        author_point=author_point,
        roles=roles,
    )
    return ballot.AdmitInstitution(
        institution.key.public, institution.encryption_key, author_point, roles, institution.key.sign(digest)
    )
