"""A clinician of another network reads charts, but only with a trusted link, a current admission and a consent.

The other network has no nodes. It is a fixed state under headers that this module signs.
"""

from dataclasses import dataclass, field
from functools import cache

from consilium import sdk
from consilium.applications.federation import contract
from consilium.applications.federation.contract import links
from consilium.client import Wallet, carried
from consilium.client.operations.charts import openings
from consilium.client.session import ApprovalNeeded
from consilium.contracts.network import rules
from consilium.contracts.people import credentials, foreign, identity
from consilium.ledger import codec, trie
from consilium.ledger.block import BLOCK_VERSION, CommitCertificate, Header, Seal, sign_seal
from consilium.ledger.light_client import ChainProof
from consilium.ledger.receipt_format import StateStatement
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.stores.receipts import sealing_of
from consilium.testkit.contracts import DORA, SOUTH, WEST, ContractHarness, actor, some
from consilium.testkit.simulation import approvals
from consilium.testkit.simulation.actions.consents import ConsentIds
from consilium.testkit.simulation.actions.disclosures import MARGIN_MS
from consilium.testkit.simulation.actions.people import DAY_MS
from consilium.testkit.simulation.actions.research import next_consent_name
from consilium.testkit.simulation.attempts import Attempt, Procedure, is_before
from consilium.testkit.simulation.declarations import (
    DRAINED,
    LOGGED_ONCE,
    ONLY_ALLOWED,
    Violation,
    invariant,
    require,
)
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.simulation.model import GENERAL, Fact, Provision, all_of, negate
from consilium.testkit.simulation.transport import HOST
from consilium.testkit.simulation.world import describe

FREQUENCY = 0.15
TRUST_MS = 90 * DAY_MS
ADMISSION_MS = 3_600_000
HOSPITAL = "Lakeside"
CHAIN_ID, LICENCE = some("foreign chain", 32), some("foreign licence")
ADDRESS = f"http://{HOST}:8999"
"""No simulated process listens here, so the nodes cannot follow the other network by themselves."""
NETWORK = links.RemoteNetwork(
    CHAIN_ID, "Alpine", "AT", [ADDRESS], [links.RemoteInstitution(SOUTH.id, HOSPITAL)]
)
(HOSPITAL_ID,) = NETWORK.local_institutions()
READER_ID = foreign.local_id(HOSPITAL_ID, DORA.id)
SIGNER = actor("foreign validator")
VALIDATORS = ValidatorSet([Validator(SIGNER.key.public, SIGNER.id)])


class TrieNodes:
    def __init__(self, branches=(), buckets=()):
        self.branch, self.bucket = dict(branches).get, dict(buckets).get


@cache
def foreign_state():
    """Return the state of a network that runs protocol version 6, and in which Dora is licensed."""
    harness = ContractHarness().populate()
    harness.ok(WEST, credentials.IssueCredential(LICENCE, DORA.id, "licence", 2**62, None, None))
    switches = rules.Switches([rules.Switched(rules.SHARED, 6, 0, True)], [])
    return {**harness.state.values, rules.SWITCHES.key(): codec.encode(switches)}


def prove(time_ms, *keys, signer=SIGNER, fork_ms=0):
    """Return a proof of state entries under the header of this time. Its height is the time too."""
    state, zero = foreign_state(), bytes(32)
    update = trie.apply(TrieNodes(), None, sorted(state.items()))
    hashes = zero, update.root_hash, zero, VALIDATORS.hash, VALIDATORS.hash, zero
    header = Header(BLOCK_VERSION, CHAIN_ID, time_ms, zero, time_ms + fork_ms, zero, 0, *hashes)
    seal = Seal(0, sign_seal(signer.key, CHAIN_ID, header.height, 0, header.hash))
    nodes = TrieNodes(update.branches, update.buckets)
    entries = [StateStatement(key, state[key], trie.prove(nodes, update.root, key)) for key in keys]
    return ChainProof(
        [], header, sealing_of(CommitCertificate(header.height, 0, header.hash, [seal])), entries
    )


@dataclass
class Admission:
    until_ms: int
    wallet: Wallet = field(default_factory=lambda: Wallet.create("Dora", "practitioner"))
    granted: Fact = field(default_factory=Fact)


class Link:
    def __init__(self):
        self.until_ms = self.admission = None
        self.frozen = Fact()
        self.reads = []
        """The patient and the time of each read that returned records."""


def link_in(world):
    require(world.state(Link).until_ms)
    return world.state(Link)


def is_trusted(world):
    return all_of(negate(link_in(world).frozen.holds), is_before(world, link_in(world).until_ms))


class Recognise(Procedure, frozen=True):
    """The members vote to create, renew or revive the link to another network."""

    weight = 0.4

    async def perform(self, world):
        link, time_ms = world.state(Link), world.model.now_ms()
        proof = codec.encode(prove(time_ms, rules.SWITCHES.key()))
        description = contract.Recognise(NETWORK, list(VALIDATORS.validators), proof)
        for vote_count, member in enumerate(world.network.members, 1):
            try:
                tally = await sdk.federation.recognise(member.session, description)
            except ApprovalNeeded:
                result = (await approvals.approve(world, member)).leaf.results[-1]
                tally = codec.decode(result, contract.LinkTally, len(result))
            if tally.is_decided:
                # Any two quorums must share an honest member, so two of three members are enough.
                member_count = len(world.members)
                if 2 * vote_count <= member_count + (member_count - 1) // 3:
                    raise Violation(ONLY_ALLOWED, f"{vote_count} votes were enough for a link")
                link.until_ms, link.frozen = time_ms + TRUST_MS, Fact()
                return
        raise Violation(DRAINED, "the votes of all members were not enough for a link")


class Consent(Attempt, frozen=True):
    """{actor} lets the foreign hospital Lakeside read general records for {days} days ({name})."""

    opening = 1
    name: str
    days: int

    @classmethod
    def candidates(cls, world, rng):
        return [
            cls(patient, next_consent_name(world), rng.choice((14, 400))) for patient in world.model.patients
        ]

    def is_allowed(self, world):
        return is_trusted(world) or None

    def changes(self, world):
        until_ms = world.model.now_ms() + self.days * DAY_MS
        entry = world.model.consents[self.name] = Provision(
            self.actor, HOSPITAL, frozenset([GENERAL]), until_ms
        )
        return [entry.granted]

    async def perform(self, world, session):
        until_ms = world.model.consents[self.name].until_ms
        world.state(ConsentIds)[self.name], _ = await sdk.federation.consent(
            session, HOSPITAL_ID, not_after_ms=until_ms
        )


class Admit(Attempt, frozen=True):
    """{actor} relays Lakeside's request to admit Dora, with a {proof} proof of her licence."""

    weight = 1.5
    proof: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(rng.choice(world.members), proof) for proof in ("valid", "forged", "stale")]

    def is_allowed(self, world):
        return all_of(self.proof == "valid", is_trusted(world))

    def changes(self, world):
        link_in(world).admission = Admission(world.model.now_ms() + ADMISSION_MS)
        return [link_in(world).admission.granted]

    async def perform(self, world, session):
        link, time_ms = link_in(world), session.clock_ms
        keys = [identity.IDENTITIES.key(person.id) for person in (DORA, SOUTH, WEST)]
        proof = prove(
            time_ms - (2 * ADMISSION_MS if self.proof == "stale" else 0),
            *keys,
            credentials.CREDENTIALS.key(LICENCE),
            signer=DORA if self.proof == "forged" else SIGNER,
        )
        admission = link.admission if self.is_allowed(world) is not False else Admission(0)
        body = sdk.federation.admission(
            session.chain_id, proof, DORA.id, LICENCE, admission.wallet.signing, SOUTH.key
        )
        request = carried.sign(
            SOUTH.key, session.chain_id, "federation.admit", body, not_after_ms=time_ms + ADMISSION_MS
        )
        await carried.hand_in(session, request)


class Freeze(Attempt, frozen=True):
    """{actor} submits two conflicting headers of the other network."""

    weight = 0.3

    @classmethod
    def candidates(cls, world, rng):
        return [cls(member) for member in world.members]

    def is_allowed(self, world):
        return is_trusted(world)

    def changes(self, world):
        return [link_in(world).frozen]

    async def perform(self, world, session):
        time_ms = session.clock_ms
        headers = [codec.encode(prove(time_ms, fork_ms=fork_ms)) for fork_ms in (0, 1)]
        await session.act("federation.freeze", contract.Freeze(CHAIN_ID, *headers))


class Read(Attempt, frozen=True):
    """Dora requests {patient}'s chart at {actor}'s node, with the key of her latest admission."""

    urgency = 0.2
    patient: str

    @classmethod
    def candidates(cls, world, rng):
        return [cls(rng.choice(world.members), patient) for patient in world.model.accounts]

    def may_read(self, world):
        model, admission = world.model, require(link_in(world).admission)
        return all_of(
            admission.granted.holds,
            is_before(world, admission.until_ms),
            is_trusted(world),
            model.covers(model.consents.values(), self.patient, HOSPITAL),
            negate(world.person(self.patient).erased.holds),
            negate(model.is_dead(self.patient)),
        )

    def is_allowed(self, world):
        # A denial may be an error or an empty chart.
        return self.may_read(world) or None

    async def perform(self, world, session):
        link, could_read, time_ms = link_in(world), self.may_read(world), world.model.now_ms()
        reader = world.network.session(world.institution(self.actor), link.admission.wallet, READER_ID)
        chart = await sdk.charts.read_chart(reader, world.nodes, "TREAT", world.identity(self.patient))
        markers, may_read = markers_in(chart), could_read if could_read == self.may_read(world) else None
        for item in world.model.chart(self.patient):
            is_allowed = all_of(may_read, item.category == GENERAL, negate(item.erased.holds))
            if is_allowed is False and item.marker in markers:
                raise Violation(ONLY_ALLOWED, f"Dora received {describe(item)} from abroad")
            is_owed = all_of(
                is_allowed, item.stored.holds, negate(item.replaced.holds), not world.network.faults
            )
            if is_owed and item.marker not in markers:
                raise Violation(DRAINED, f"Dora did not receive {describe(item)} from abroad")
        if chart.opened and may_read is False:
            raise Violation(ONLY_ALLOWED, f"Dora received {self.patient}'s records from abroad")
        if chart.opened:
            link.reads.append((self.patient, time_ms))


@invariant("end")
async def every_read_from_abroad_is_logged(world):
    for patient, time_ms in link_in(world).reads:
        log = await world.call(patient, openings.openings_of)
        if not any(
            opening.reader == READER_ID
            and opening.start_ms - MARGIN_MS <= time_ms <= opening.end_ms + MARGIN_MS
            for opening in log.openings
            if opening.outcome != "refused"
        ):
            raise Violation(LOGGED_ONCE, f"{patient}'s log lacks a read by Dora")
