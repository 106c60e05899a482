"""Members and patients timestamp files. The proofs stay valid, and the chain learns nothing about the files."""

from hashlib import sha256

import msgspec

from consilium import sdk
from consilium.testkit.simulation.attempts import Attempt, expect_off_chain
from consilium.testkit.simulation.declarations import NOTHING_LOST, Violation, invariant, require
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import CLOCK_MARGIN_MS

FREQUENCY = 0.15


class Proofs(dict):
    """The transaction's id and the proof of each file, by the marker that is the file's content."""


def digest_of(content):
    return sha256(content.encode()).digest()


def verify(world, content, proof):
    return sdk.timestamps.Verifier(world.network.genesis).verify(digest_of(content), proof)


class Create(Attempt, frozen=True):
    """{actor} timestamps the files {first} and {second}."""

    first: str
    second: str

    @classmethod
    def candidates(cls, world, rng):
        markers = new_marker(rng), new_marker(rng)
        return [cls(actor, *markers) for actor in (*world.members, *world.model.patients)]

    async def perform(self, world, session):
        contents, started_ms = (self.first, self.second), world.model.now_ms()
        batch = sdk.timestamps.Batch([digest_of(content) for content in contents])
        transaction, receipt = await sdk.timestamps.create(session, batch)
        for index, content in enumerate(contents):
            proof = batch.proof(index, receipt)
            world.state(Proofs)[content] = transaction.id, proof
            timestamp = verify(world, content, proof)
            is_timely = (
                started_ms - CLOCK_MARGIN_MS <= timestamp.time_ms <= world.model.now_ms() + CLOCK_MARGIN_MS
            )
            if not is_timely or timestamp.sender != session.identity:
                raise Violation(NOTHING_LOST, f"the proof of {content} has the wrong time or sender")


class Verify(Attempt, frozen=True):
    """{actor} verifies the file {content} with the proof of {proved}."""

    content: str
    proved: str

    @classmethod
    def candidates(cls, world, rng):
        contents = list(world.state(Proofs))[-2:]
        return [cls("West", content, proved) for content in contents for proved in contents]

    def is_allowed(self, world):
        return self.content == self.proved

    async def perform(self, world, session):
        _, proof = require(world.state(Proofs).get(self.proved))
        verify(world, self.content, proof)


@invariant("end")
async def the_chain_has_every_timestamp_and_no_hash_of_a_file(world):
    for content, (transaction_id, proof) in world.state(Proofs).items():
        expect_off_chain(world, digest_of(content), f"the hash of the file {content}")
        for node in world.nodes:
            new_proof = msgspec.structs.replace(proof, receipt=await node.verdict_receipt(transaction_id))
            if verify(world, content, new_proof).time_ms != verify(world, content, proof).time_ms:
                raise Violation(NOTHING_LOST, f"a node states another time for the file {content}")
