"""Rewards: a function for each operation, and questions.

    me = codes.new_member()                                       # at home: keep me.code, show me.card
    await admit(clinic, programme, codes.read_card(card), mark)   # who admits people
    reward = await earn(session, me, codes.read_kept(text))       # at home, by any node: reward.code is the money

What is earned at home is handed in by the institution of the node that the session talks to, or by another one
(`client/operations/identity/carrying.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from consilium.appkit import Bind, Earned, MakeEarned, plugins
from consilium.applications.rewards import contract
from consilium.applications.rewards.errors import NO_BUDGET, WRONG_NUMBER
from consilium.applications.rewards.model.codes import Member
from consilium.applications.rewards.operations.queries import (
    Found,
    Seen,
    earned as earned,
    members as members,
    membership as membership,
    programme as programme,
    programmes as programmes,
    seen as seen,
)
from consilium.client import (
    Carried,
    CertifiedState,
    Committed,
    Keep,
    Session,
    as_one,
    carried,
    carry,
    patients,
    registry,
    rehearse,
    require_at_most,
)
from consilium.contracts.api import ID_BYTES, about_key
from consilium.formats import OfficialNumber
from consilium.ledger.api import SigningKey, codec

CONFIRMED_MAX: Final = 200
"""At once: they fit into one transaction."""

SIGNED_FOR_MS: Final = 30 * 60 * 1000
"""It can be handed in for one to two of these. Signed again within one, it is the same to the last byte."""

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


@dataclass(frozen=True, slots=True)
class Places:
    """Where people spend what they earn, and for how long."""

    institutions: Sequence[bytes]
    lifetime_ms: int


@dataclass(frozen=True, slots=True)
class NewReward:
    """A voucher that somebody earned: its code is the money. `done` is None where they had earned it before."""

    code: str
    link: str
    amount: int
    programme: Found
    done: Committed | None


class Signed(NamedTuple):
    """Two acts that are handed in together, in this order, and the voucher that there is then."""

    acts: tuple[Carried[Any], Carried[Any]]
    voucher: Earned


async def open(session: Session, rules: contract.Open, places: Places | None = None) -> Committed:
    """Begin a programme of the session's institution, or give it other rules. With `places` its money is bound to what
    people earn, in the same transaction: that is needed once, and can be said again to add places."""

    async def say(part: Session) -> Committed:
        return await _submit(part, [("rewards.open", rules)])

    if places is None:
        return await say(session)
    bind: Bind = plugins.offered("bind")
    fact, at, lifetime_ms = contract.EARNED.name, places.institutions, places.lifetime_ms
    done: Committed
    _, done = await as_one(
        session, lambda part: bind(part, rules.name, rules.until_ms, fact, at, lifetime_ms), say
    )
    return done


async def mark(
    session: Session, programme: bytes, number: OfficialNumber, members: Sequence[patients.Member]
) -> bytes:
    """Of somebody's official number (16 bytes): the same at each clinic, and another in each programme. Several
    institutions make it together, and none learns the number.

    Raises Refused `rewards.unknown`, `rewards.wrong_number`, `patients.*`.
    """
    rules = await session.state(contract.PROGRAMMES, programme)
    if rules is None:
        raise contract.UNKNOWN(programme.hex())
    if rules.scheme != number.scheme:
        raise WRONG_NUMBER(f"it asks for {rules.scheme or 'none'}, and this is {number.scheme}")
    made, _ = await patients.tag(session, number, members, f"rewards/{programme.hex()}")
    return made[:ID_BYTES]


async def admit(
    session: Session,
    programme: bytes,
    member: bytes,
    mark: bytes | None = None,
    *,
    instead: bool = False,
    keep: Keep | None = None,
) -> Committed:
    """Let somebody earn, as an institution that admits people. `instead`: they lost their code, and have this one."""
    return await _submit(session, [("rewards.admit", contract.Admit(programme, member, mark, instead))], keep)


async def confirm(session: Session, keys: Sequence[bytes], *, keep: Keep | None = None) -> Committed:
    """Say that somebody came, for each of these keys. In the chain they stand in an order of their own, which tells
    nothing of who came when."""
    require_at_most(keys, CONFIRMED_MAX, "codes", "confirm the others after them")
    return await _submit(session, [("rewards.confirm", contract.Confirm(one)) for one in sorted(keys)], keep)


async def earn(
    session: Session, member: Member, thing: SigningKey, *, carrier: bytes | None = None
) -> NewReward:
    """Earn something, as whoever has both secrets: at home or at a desk. The session may be anybody's; an institution
    hands it in, `carrier` or the one whose node this is.

    The voucher follows from both: asked again, it is the same. Raises Refused `rewards.*`, `accounts.not_enough`,
    `carrying.*`.
    """
    known = await membership(session, member.id)
    programme_id = known.programme
    there = await programme(session, programme_id)
    if there is None or there.budget is None:
        raise NO_BUDGET(programme_id.hex())
    found = await seen(session, there.rules, thing.public)
    if found is None:
        async for one in earned(session, member, about_key(thing.public)):
            return NewReward(one.code, one.link, one.amount, there, None)
        raise contract.NOT_SEEN()
    chain_id, currency, time_ms = session.chain_id, there.rules.currency, await session.tip_ms()
    acts, voucher = signed(member, thing, chain_id, programme_id, currency, found, time_ms)
    done = await carry(session.rpc, acts, institution=carrier)
    return NewReward(voucher.code, voucher.link, found.kind.amount, there, done)


def signed(
    member: Member,
    thing: SigningKey,
    chain_id: bytes,
    programme: bytes,
    currency: bytes,
    seen: Seen,
    time_ms: int,
) -> Signed:
    """What a member signs at home who has the secret of a thing, too: that they earned something, and the voucher that
    it becomes."""
    end_ms = (time_ms // SIGNED_FOR_MS + 2) * SIGNED_FOR_MS
    make: MakeEarned = plugins.offered("earned")
    secret = member.voucher_secret(about_key(thing.public))
    voucher = make(secret, chain_id, programme, currency, seen.kind.amount, end_ms)
    bare = contract.Earn(
        fact=seen.kind.fact,
        seer=seen.seer,
        key=thing.public,
        member_key=member.signing.public,
        voucher=voucher.voucher,
        voucher_key=voucher.key,
        word=None,
        act=carried.UNSIGNED,
    )
    word = carried.sign(member.signing, chain_id, "rewards.earn", bare, not_after_ms=end_ms).act
    whole = msgspec.structs.replace(bare, word=word)
    return Signed(
        (carried.sign(thing, chain_id, "rewards.earn", whole, not_after_ms=end_ms), voucher.act), voucher
    )


async def clear(session: Session, members: Sequence[bytes]) -> Committed:
    """Let go of who was a member of a programme that has ended."""
    require_at_most(members, contract.CLEARED_MAX, "members", "clear the others after them")
    return await _submit(session, [("rewards.clear", contract.Clear(list(members)))])


async def _submit(
    session: Session, bodies: Sequence[tuple[str, codec.Wire]], keep: Keep | None = None
) -> Committed:
    operations = [registry.operation(name, body) for name, body in bodies]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True, keep=keep)
