"""Another network for contract tests: the harness's people in a state tree, under headers that the test signs."""

from __future__ import annotations

import functools
from types import SimpleNamespace

from msgspec.structs import replace

from consilium.applications.federation import client, contract
from consilium.applications.federation.contract import links
from consilium.client import carried
from consilium.contracts.network import rules
from consilium.contracts.people import credentials, foreign, identity
from consilium.ledger import codec, trie
from consilium.ledger.block import BLOCK_VERSION, CommitCertificate, Header, Seal, sign_seal
from consilium.ledger.light_client import ChainProof
from consilium.ledger.receipt_format import StateStatement
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.node.stores.receipts import sealing_of, set_change
from consilium.testkit.contracts import DAY_MS, DORA, NORTH, SOUTH, WEST, Actor, ContractHarness, actor, some
from tests.unit.ledger.proofs_golden_fixtures import Nodes

CHAIN_ID = some("remote chain", 32)
LICENCE = some("remote licence")
NETWORK = links.RemoteNetwork(
    CHAIN_ID,
    "Alpine Health",
    "AT",
    ["https://alpine.example"],
    [links.RemoteInstitution(SOUTH.id, "Lakeside")],
)
(HOSPITAL,) = NETWORK.local_institutions()
READER = foreign.local_id(HOSPITAL, DORA.id)
SIGNERS = tuple(actor(f"remote validator {number}") for number in range(4))


@functools.cache
def _people() -> dict[bytes, bytes]:
    """Return the state of a network with the same ids as the local harness, in which Dora is licensed."""
    world = ContractHarness().populate()
    world.ok(WEST, credentials.IssueCredential(LICENCE, DORA.id, "licence", 2**62, None, None))
    return dict(world.state.values)


def set_of(signers) -> ValidatorSet:
    return ValidatorSet([Validator(one.key.public, one.id) for one in signers])


def reader(number: int = 0) -> Actor:
    """Return Dora as an admitted reader with her nth key."""
    return Actor("reader", actor(f"reader key {number}").key, READER)


class Remote:
    """The other network. `home` has the `chain_id` and `time_ms` of the network that receives its proofs."""

    def __init__(self, home, signers=SIGNERS, chain_id=CHAIN_ID):
        self.home, self.signers, self.chain_id = home, list(signers), chain_id
        self.state, self.height, self.changes = dict(_people()), 10, []
        self.run_version(6)

    def run_version(self, version):
        switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
        self.state[rules.SWITCHES.key()] = codec.encode(switches)

    def edit(self, slot, part, **changes):
        self.state[slot.key(part)] = codec.encode(replace(slot.decode(self.state[slot.key(part)]), **changes))

    def proof(self, *keys, ahead_ms=0, height=None) -> ChainProof:
        """Return the proof of these keys under a new header."""
        nodes = Nodes()
        update = trie.apply(nodes, None, sorted(self.state.items()))
        nodes.branches.update(update.branches)
        nodes.buckets.update(update.buckets)
        header, sealing = self._signed(update.root_hash, set_of(self.signers), ahead_ms, height)
        entries = [
            StateStatement(key, self.state.get(key), trie.prove(nodes, update.root, key)) for key in keys
        ]
        return ChainProof(list(self.changes), header, sealing, entries)

    def replace_validator(self, place, label):
        signers = [*self.signers[:place], actor(label), *self.signers[place + 1 :]]
        header, sealing = self._signed(bytes(32), set_of(signers), 0, None)
        self.changes.append(set_change(header, sealing, set_of(self.signers), set_of(signers)))
        self.signers = signers

    def _signed(self, root, following, ahead_ms, height):
        self.height += 1
        now, zero = set_of(self.signers), bytes(32)
        header = Header(
            *(
                BLOCK_VERSION,
                self.chain_id,
                height or self.height,
                zero,
                self.home.time_ms + ahead_ms,
                zero,
                0,
            ),
            *(zero, root, zero, now.hash, following.hash, zero),
        )
        keys = {one.key.public: one.key for one in self.signers}
        seals = [
            Seal(place, sign_seal(keys[key], self.chain_id, header.height, 0, header.hash))
            for place, key in enumerate(now.keys[: now.quorum])
        ]
        return header, sealing_of(CommitCertificate(header.height, 0, header.hash, seals))

    def recognising(self, network=NETWORK, **options) -> contract.Recognise:
        proof = replace(self.proof(rules.SWITCHES.key(), **options), changes=[])
        return contract.Recognise(network, list(set_of(self.signers).validators), codec.encode(proof))

    def following(self, **options) -> contract.Follow:
        return contract.Follow(CHAIN_ID, codec.encode(self.proof(rules.SWITCHES.key(), **options)))

    def freezing(self) -> contract.Freeze:
        height = self.height + 1
        both = (replace(self.proof(ahead_ms=ms, height=height), changes=[]) for ms in (0, 1))
        return contract.Freeze(CHAIN_ID, *map(codec.encode, both))

    def licence_proof(self, **options) -> ChainProof:
        people = (identity.IDENTITIES.key(one.id) for one in (DORA, SOUTH, WEST))
        return self.proof(*people, credentials.CREDENTIALS.key(LICENCE), **options)

    def admitting(self, number=0, proof=None, employer=SOUTH, signing=None, **changes) -> contract.Admit:
        chain_id, key = self.home.chain_id, signing or reader(number).key
        body = client.admission(chain_id, proof or self.licence_proof(), DORA.id, LICENCE, key, employer.key)
        body = replace(body, **{"chain_id": CHAIN_ID, **changes})
        until_ms = self.home.time_ms + DAY_MS
        return carried.sign(employer.key, chain_id, "federation.admit", body, not_after_ms=until_ms).body


def linked(world: ContractHarness) -> Remote:
    """Return another network that the harness's only validator has recognised."""
    remote = Remote(world)
    world.ok(NORTH, remote.recognising())
    return remote


def remote_for(session) -> Remote:
    """Return another network whose proofs are for a session's network, at the present time."""
    return Remote(SimpleNamespace(chain_id=session.chain_id, time_ms=session.clock_ms))
