"""Programmes of rewards, what their members earned, and by what somebody can earn. Every node has all of it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass

from consilium.appkit import Budget, FindBudget, FindFunds, Funds, MakeEarned, plugins
from consilium.applications.rewards import contract
from consilium.applications.rewards.model.codes import Member
from consilium.client import Session, events_of
from consilium.contracts.api import FACTS, FactKind, about_key
from consilium.ledger.api import EVENT_BYTES_MAX, codec


@dataclass(frozen=True, slots=True)
class Found:
    """A programme, its id, and what it has left; None where it never had any money for people."""

    id: bytes
    rules: contract.RewardRules
    budget: Budget | None


@dataclass(frozen=True, slots=True)
class Reward:
    """What a member earned: so many minor units, as a voucher. `left` is None where nothing is left of it."""

    code: str
    link: str
    fact: str
    amount: int
    time_ms: int
    left: Funds | None


@dataclass(frozen=True, slots=True)
class Seen:
    """That somebody can earn by a thing: for which kind of fact, and who has seen it."""

    kind: contract.Kind
    seer: bytes


async def programmes(session: Session) -> list[Found]:
    """All that run on this network, oldest first."""
    listed = await session.state(contract.LISTED)
    time_ms = await session.tip_ms()
    ids = [one.programme for one in (listed.listed if listed else ()) if time_ms < one.until_ms]
    return [found for one in ids if (found := await programme(session, one)) is not None]


async def programme(session: Session, identifier: bytes) -> Found | None:
    """One of them, or one that has ended."""
    rules = await session.state(contract.PROGRAMMES, identifier)
    if rules is None:
        return None
    budget: FindBudget = plugins.offered("budget")
    return Found(identifier, rules, await budget(session, identifier, rules.currency))


async def membership(session: Session, member: bytes) -> contract.Membership:
    """Somebody's, with what they earned this year. Raises Refused `rewards.no_member`."""
    known = await session.state(contract.MEMBERS, member)
    if known is None:
        raise contract.NO_MEMBER(member.hex())
    return contract.this_year(known, await session.tip_ms())


async def seen(session: Session, rules: contract.RewardRules, key: bytes) -> Seen | None:
    """What the programme rewards a thing for, if it was seen and served nobody."""
    asked = [(kind, seer) for kind in rules.kinds for seer in rules.seers]
    about, time_ms = about_key(key), await session.tip_ms()
    for start in range(0, len(asked), contract.PLACES_MAX):
        some = asked[start : start + contract.PLACES_MAX]
        keys = [FACTS.key(FactKind(kind.fact).code, seer, about) for kind, seer in some]
        for (kind, seer), raw in zip(some, await session.rpc.states(keys), strict=True):
            if raw is not None and time_ms < FACTS.decode(raw).not_after:
                return Seen(kind, seer)
    return None


async def members(session: Session, programme: bytes) -> list[bytes]:
    """Whom a programme has, as the ledger calls them, in the order in which they were admitted."""
    admitted = [item async for item in events_of(session.rpc, (contract.ADMITTED.name,), programme)]
    ids = list(dict.fromkeys(item.event.subjects[1] for item in admitted))
    found = zip(ids, await session.states(contract.MEMBERS, ids) if ids else (), strict=True)
    return [one for one, known in found if known is not None]


async def earned(session: Session, member: Member, thing: bytes | None = None) -> AsyncIterator[Reward]:
    """All that somebody earned, oldest first, or by one thing. The vouchers follow from their code: none is lost."""
    make: MakeEarned = plugins.offered("earned")
    funds: FindFunds = plugins.offered("funds")
    async for item in events_of(session.rpc, (contract.PAID.name,), thing or member.id):
        if member.id not in item.event.subjects:
            continue
        told = codec.decode(item.event.data, contract.Earned, EVENT_BYTES_MAX)
        _, programme, about = item.event.subjects
        secret = member.voucher_secret(about)
        voucher = make(secret, session.chain_id, programme, bytes(16), told.amount, 0)
        if voucher.voucher == told.voucher:  # else it was made with another program, which has the code
            left = await funds(session, voucher.code)
            yield Reward(voucher.code, voucher.link, told.fact, told.amount, item.event.time_ms, left)
