"""Vaccination certificates: a function for each operation, and whether one still stands.

    issued = await certify(session, vaccination)          # as the institution that vaccinated
    certificate.write(issued.certificate)                 # for whom was vaccinated
    newer = await refresh(session, shown)                 # anybody: with the state of now

The same vaccination has the same certificate at its institution: whoever certifies it again, because a line broke or a
paper was lost, gets that one. What the ledger would refuse is found before anything is sent.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import Final

import msgspec

from consilium.applications.vaccination import contract
from consilium.applications.vaccination.errors import NOT_PROVED
from consilium.applications.vaccination.model import certificate, entry, fields, verification
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.client import CertifiedState, Committed, RefusedByLedger, Session, registry, rehearse
from consilium.contracts.api import about_key
from consilium.ledger.api import InvariantBroken, Refused, SigningKey, Tag, codec

AT_ONCE: Final = 16
"""Certificates that are on their way at a time."""
FIRST_ZONE: Final = timedelta(hours=14)
"""Where a day begins first."""

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))
_SECRET: Final = Tag("consilium/vaccination/secret/1")


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate for its holder. `done` is None where it was certified before."""

    certificate: Certificate
    done: Committed | None


@dataclass(frozen=True, slots=True)
class Outcome:
    """What became of one vaccination of several, by its place among them."""

    place: int
    issued: Issued | None
    refusal: Refused | None = None


async def permit(session: Session, institution: bytes, called: str, until_ms: int) -> Committed:
    """Let an institution vaccinate until then, as an issuer who vouches for its name. An end that is over takes it
    back."""
    return await _submit(session, "vaccination.permit", contract.Permit(institution, called, until_ms))


async def certify(session: Session, one: Vaccination) -> Issued:
    """Certify a vaccination, as the institution that gave it. Raises Refused `vaccination.*`."""
    entry.require_sound(one, await last_day(session))
    secret = secret_of(session, one)
    key, root = SigningKey(secret).public, _root(secret, one)
    known = await session.state(contract.CERTIFICATES, session.identity, key)
    done = None
    if known is None or not _is_the_same(known, root):
        try:
            done = await _submit(session, "vaccination.certify", contract.Certify(key, root))
        except RefusedByLedger as refusal:
            known = await session.state(contract.CERTIFICATES, session.identity, key)
            if (
                refusal.code != contract.CERTIFIED_ALREADY.code
                or known is None
                or not _is_the_same(known, root)
            ):
                raise  # else another desk did it in the same moment
    return Issued(certificate.make(secret, one, await _proof(session, key, root, done)), done)


async def certify_all(session: Session, several: Sequence[Vaccination]) -> AsyncIterator[Outcome]:
    """Certify many, each by itself and in no order: the chain is not to say who stood beside whom in a queue. What an
    entry is refused for is its outcome; where the network fails, that ends all, and the same call goes on from there.
    """
    first: dict[bytes, int] = {}
    for place, one in enumerate(several):
        first.setdefault(entry.sameness(one) if one.codes else place.to_bytes(8, "big"), place)
    waiting = list(first.values())
    random.SystemRandom().shuffle(waiting)
    again = sorted(set(range(len(several))) - set(waiting))
    for group in (*_in_groups(waiting), *([place] for place in again)):
        for outcome in await asyncio.gather(*(_outcome(session, several[place], place) for place in group)):
            yield outcome


async def correct(session: Session, old: bytes, one: Vaccination) -> Issued:
    """Put a right certificate in the place of a wrong one, `old` being that one's key. Raises Refused
    `vaccination.*`."""
    entry.require_sound(one, await last_day(session))
    secret = secret_of(session, one)
    key, root = SigningKey(secret).public, _root(secret, one)
    known = await session.state(contract.CERTIFICATES, session.identity, key)
    before = known if key == old else await session.state(contract.CERTIFICATES, session.identity, old)
    done = None
    is_in_place = key == old or (before is not None and before.next == key)
    if not is_in_place or known is None or not _is_the_same(known, root):
        done = await _submit(session, "vaccination.correct", contract.Correct(old, key, root))
    return Issued(certificate.make(secret, one, await _proof(session, key, root, done)), done)


async def withdraw(session: Session, key: bytes, root: bytes | None = None) -> Committed:
    """Take a certificate back, as the institution that made it: who checks it by a node sees that from now on.

    `root` is of the certificate that is meant. One that was corrected has the key of the right one, which this would
    take back: raises Refused `vaccination.corrected`."""
    known = None if root is None else await session.state(contract.CERTIFICATES, session.identity, key)
    if known is not None and known.state == "standing" and known.root != root:
        raise contract.CORRECTED("it holds no more already; to take the vaccination back, name the newer one")
    return await _submit(session, "vaccination.withdraw", contract.Withdraw(key))


async def refresh(session: Session, shown: Certificate) -> Certificate:
    """The same certificate with the receipt of the newest state. Raises Refused `vaccination.*` where its institution
    does not stand by it any more, or it proves nothing."""
    bare = msgspec.structs.replace(shown, stood=None)
    found = verification.check(bare, session.genesis)
    receipt = await session.rpc.state_receipt(contract.CERTIFICATES.key(found.institution, found.key))
    newer = msgspec.structs.replace(shown, stood=receipt)
    verification.check(newer, session.genesis)
    return newer


def secret_of(session: Session, one: Vaccination) -> bytes:
    """The secret of a vaccination's certificate (32 bytes), which only its institution and its holder know."""
    wallet = session.wallet
    return bytes(_SECRET.digest(wallet.point_secret, session.chain_id, entry.sameness(one)))


# --- inside -----------------------------------------------------------------------------------------------------------


async def _submit(session: Session, name: str, body: codec.Wire) -> Committed:
    operations = [registry.operation(name, body)]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True)


async def _outcome(session: Session, one: Vaccination, place: int) -> Outcome:
    try:
        return Outcome(place, await certify(session, one))
    except Refused as refusal:
        if not refusal.code.startswith("vaccination.") or refusal.code == contract.NOT_PERMITTED.code:
            raise
        return Outcome(place, None, refusal)


def _in_groups(places: Sequence[int]) -> list[Sequence[int]]:
    return [places[start : start + AT_ONCE] for start in range(0, len(places), AT_ONCE)]


def _is_the_same(known: contract.Certificate, root: bytes) -> bool:
    return known.state == "standing" and known.root == root


def _root(secret: bytes, one: Vaccination) -> bytes:
    root = fields.root_of(fields.salted(secret, fields.texts_of(one)))
    if root is None:
        raise InvariantBroken("all leaves of a certificate make a root")
    return root


async def last_day(session: Session) -> date:
    """The last day that has begun anywhere, by block time: later ones have not come."""
    now = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC)
    return (now + FIRST_ZONE).date()


async def _proof(session: Session, key: bytes, root: bytes, done: Committed | None) -> bytes:
    """The receipt of the certification that stands."""
    if done is not None:
        return await session.rpc.verdict_receipt(done.id)
    events = await session.rpc.events(kinds=[contract.CHANGED.name], subject=about_key(key))
    for told in reversed(events):
        receipt = await session.rpc.verdict_receipt(told.event.transaction)
        if verification.is_of(receipt, session.genesis, session.identity, root):
            return receipt
    raise NOT_PROVED("this node does not know any more when it was certified: ask another")
