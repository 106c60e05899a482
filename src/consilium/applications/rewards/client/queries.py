"""Query reward programmes, memberships, earned rewards and claimable activities from any node."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass

from consilium.appkit import Budget, Funds, hooks
from consilium.applications.rewards import contract
from consilium.applications.rewards.model.codes import Member
from consilium.client import Session, events_of
from consilium.contracts.api import FACTS, FactKind, about_key
from consilium.ledger.api import EVENT_BYTES_MAX, codec


@dataclass(frozen=True, slots=True)
class ProgrammeDetails:
    """A programme with its id, rules and remaining budget. `budget` is None if no money was ever reserved."""

    id: bytes
    rules: contract.RewardRules
    budget: Budget | None


@dataclass(frozen=True, slots=True)
class Reward:
    """An earned voucher and its amount in minor units. `left` is None if nothing remains on it."""

    code: str
    link: str
    fact: str
    amount: int
    time_ms: int
    left: Funds | None


@dataclass(frozen=True, slots=True)
class ClaimableActivity:
    """A claimable activity: its reward rule and the institution that confirmed it."""

    kind: contract.Kind
    seer: bytes


async def programmes(session: Session) -> list[ProgrammeDetails]:
    """Return the active programmes, oldest first."""
    listed = await session.state(contract.LISTED)
    time_ms = await session.tip_ms()
    ids = [one.programme for one in (listed.listed if listed else ()) if time_ms < one.until_ms]
    return [found for one in ids if (found := await programme(session, one)) is not None]


async def programme(session: Session, identifier: bytes) -> ProgrammeDetails | None:
    """Return a programme, even if it has ended, or None if it does not exist."""
    rules = await session.state(contract.PROGRAMMES, identifier)
    if rules is None:
        return None
    budget = hooks.BUDGET.provider()
    return ProgrammeDetails(identifier, rules, await budget(session, identifier, rules.currency))


async def membership(session: Session, member: bytes) -> contract.Membership:
    """Return a membership with this year's totals. Raises `rewards.no_member` if there is none."""
    known = await session.state(contract.MEMBERS, member)
    if known is None:
        raise contract.NO_MEMBER(member.hex())
    return contract.this_year(known, await session.tip_ms())


async def seen(session: Session, rules: contract.RewardRules, key: bytes) -> ClaimableActivity | None:
    """Return the reward that the programme pays for an activity's key, or None if it is unconfirmed or claimed."""
    asked = [(kind, seer) for kind in rules.kinds for seer in rules.seers]
    about, time_ms = about_key(key), await session.tip_ms()
    for start in range(0, len(asked), contract.PLACES_MAX):
        some = asked[start : start + contract.PLACES_MAX]
        keys = [FACTS.key(FactKind(kind.fact).code, seer, about) for kind, seer in some]
        for (kind, seer), raw in zip(some, await session.rpc.states(keys), strict=True):
            if raw is not None and time_ms < FACTS.decode(raw).not_after:
                return ClaimableActivity(kind, seer)
    return None


async def members(session: Session, programme: bytes) -> list[bytes]:
    """Return the ids of a programme's current members, in order of admission."""
    admitted = [item async for item in events_of(session.rpc, (contract.ADMITTED.name,), programme)]
    ids = list(dict.fromkeys(item.event.subjects[1] for item in admitted))
    found = zip(ids, await session.states(contract.MEMBERS, ids) if ids else (), strict=True)
    return [one for one, known in found if known is not None]


async def earned(session: Session, member: Member, thing: bytes | None = None) -> AsyncIterator[Reward]:
    """Yield a member's rewards, oldest first, optionally for one activity.

    Voucher codes are derived from the member code.
    """
    make = hooks.EARNED.provider()
    funds = hooks.FUNDS.provider()
    async for item in events_of(session.rpc, (contract.PAID.name,), thing or member.id):
        if member.id not in item.event.subjects:
            continue
        told = codec.decode(item.event.data, contract.Earned, EVENT_BYTES_MAX)
        _, programme, about = item.event.subjects
        secret = member.voucher_secret(about)
        voucher = make(secret, session.chain_id, programme, bytes(16), told.amount, 0)
        # otherwise another client created the voucher, and only it has the code
        if voucher.voucher == told.voucher:
            left = await funds(session, voucher.code)
            yield Reward(voucher.code, voucher.link, told.fact, told.amount, item.event.time_ms, left)
