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
    programme_list = await session.state(contract.LISTED)
    time_ms = await session.tip_ms()
    programme_ids = [
        listing.programme
        for listing in (programme_list.listed if programme_list else ())
        if time_ms < listing.until_ms
    ]
    return [
        details
        for programme_id in programme_ids
        if (details := await programme(session, programme_id)) is not None
    ]


async def programme(session: Session, identifier: bytes) -> ProgrammeDetails | None:
    """Return a programme, even if it has ended, or None if it does not exist."""
    rules = await session.state(contract.PROGRAMMES, identifier)
    if rules is None:
        return None
    read_budget = hooks.BUDGET.provider()
    return ProgrammeDetails(identifier, rules, await read_budget(session, identifier, rules.currency))


async def membership(session: Session, member_id: bytes) -> contract.Membership:
    """Return a membership with this year's totals. Raises `rewards.no_member` if there is none."""
    membership_state = await session.state(contract.MEMBERS, member_id)
    if membership_state is None:
        raise contract.NO_MEMBER(member_id.hex())
    return contract.this_year(membership_state, await session.tip_ms())


async def find_claimable(
    session: Session, rules: contract.RewardRules, activity_key: bytes
) -> ClaimableActivity | None:
    """Return the reward that the programme pays for an activity's key, or None if it is unconfirmed or claimed."""
    rule_confirmer_pairs = [
        (reward_rule, confirmer) for reward_rule in rules.kinds for confirmer in rules.seers
    ]
    fact_subject, time_ms = about_key(activity_key), await session.tip_ms()
    for start in range(0, len(rule_confirmer_pairs), contract.PLACES_MAX):
        batch = rule_confirmer_pairs[start : start + contract.PLACES_MAX]
        state_keys = [
            FACTS.key(FactKind(reward_rule.fact).code, confirmer, fact_subject)
            for reward_rule, confirmer in batch
        ]
        for (reward_rule, confirmer), encoded_fact in zip(
            batch, await session.rpc.states(state_keys), strict=True
        ):
            if encoded_fact is not None and time_ms < FACTS.decode(encoded_fact).not_after:
                return ClaimableActivity(reward_rule, confirmer)
    return None


async def members(session: Session, programme_id: bytes) -> list[bytes]:
    """Return the ids of a programme's current members, in order of admission."""
    admissions = [
        admission async for admission in events_of(session.rpc, (contract.ADMITTED.name,), programme_id)
    ]
    member_ids = list(dict.fromkeys(admission.event.subjects[1] for admission in admissions))
    memberships = zip(
        member_ids, await session.states(contract.MEMBERS, member_ids) if member_ids else (), strict=True
    )
    return [member_id for member_id, membership_state in memberships if membership_state is not None]


async def earned(session: Session, member: Member, thing: bytes | None = None) -> AsyncIterator[Reward]:
    """Yield a member's rewards, oldest first, optionally for one activity.

    Voucher codes are derived from the member code.
    """
    make_voucher = hooks.EARNED.provider()
    read_funds = hooks.FUNDS.provider()
    async for payment in events_of(session.rpc, (contract.PAID.name,), thing or member.id):
        if member.id not in payment.event.subjects:
            continue
        payment_data = codec.decode(payment.event.data, contract.Earned, EVENT_BYTES_MAX)
        _, programme_id, fact_subject = payment.event.subjects
        secret = member.voucher_secret(fact_subject)
        voucher = make_voucher(secret, session.chain_id, programme_id, bytes(16), payment_data.amount, 0)
        # If the ids differ, another client created the voucher, and only that client has its code.
        if voucher.voucher == payment_data.voucher:
            remaining_funds = await read_funds(session, voucher.code)
            yield Reward(
                voucher.code,
                voucher.link,
                payment_data.fact,
                payment_data.amount,
                payment.event.time_ms,
                remaining_funds,
            )
