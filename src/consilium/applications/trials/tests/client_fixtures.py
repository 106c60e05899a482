"""Fixtures and sample data that `test_client.py` shares with other test modules."""

from __future__ import annotations

from contextlib import asynccontextmanager

from consilium.applications.trials import client
from consilium.applications.trials.client import national_identifiers
from consilium.applications.trials.contract.trial import Design, Drawing
from consilium.applications.trials.model import audit_trail, participant_key
from consilium.testkit.memory.network import MemoryNetwork, later, network

OUTCOMES = ["pain score at week 12"]


def drawn(care: MemoryNetwork, *, blind: bool = True, **design: int) -> Drawing:
    """North is the sponsor, South a site, West all others."""
    west = care.west.identity
    shape = Design([1, 1], [4, 6], design.get("strata", 2), design.get("places", 40))
    return Drawing(shape, [care.north.identity, care.south.identity], west, west, west, blind)


async def begun(care: MemoryNetwork, places: int = 40, **options: object) -> bytes:
    """A trial with an approved protocol, a form in force, and a list."""
    shape = drawn(care, places=places)
    made, _ = await client.begin(care.north, care.south.identity, shape, **{"numbered": False, **options})
    await client.admit(care.north, made, care.south.identity, care.west.identity)
    for paper, content in (("protocol", b"Two arms."), ("form", b"I take part.")):
        version, _ = await client.submit(care.north, made, paper, content)
        await client.approve(care.south, made, paper, version)
    await client.register(care.north, made, b"{}", OUTCOMES)
    for session in (care.north, care.south):
        await client.commit(session, made)
    await client.draw(care.west, made)
    return made


async def enrolled(
    care: MemoryNetwork, made: bytes, tag: national_identifiers.Tagger | None = None
) -> participant_key.ParticipantKey:
    own = participant_key.new()
    signed = own.consent(care.north.chain_id, made, care.south.identity, 1, until_ms=later(care))
    await client.consent(care.south, signed)
    await client.enrol(care.south, own.participant, tag)
    return own


def known_as(person: str) -> national_identifiers.Tagger:
    """The tags of somebody, as custodians make them: another one for each trial."""

    async def tag(which: bytes) -> bytes:
        return audit_trail.merkle_root([which, person.encode()])

    return tag


@asynccontextmanager
async def running(**options: object):
    async with network() as care:
        care.share_writes()
        yield care, await begun(care, **options)
