"""Client functions for reward programmes: operations and queries.

    me = codes.new_member()                                      # keep me.code secret and show me.card
    await admit(clinic, programme, codes.read_card(card), mark)  # by an admitting institution
    reward = await earn(session, me, codes.read_kept(text))      # through any node; reward.code is the voucher

A member's claim is relayed by the institution of the session's node, or by another one
(`client/operations/identity/carrying.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from consilium.appkit import Earned, hooks
from consilium.applications.rewards import contract
from consilium.applications.rewards.client.goals import (
    choose_goals as choose_goals,
    goal_status as goal_status,
)
from consilium.applications.rewards.client.queries import (
    ClaimableActivity,
    ProgrammeDetails,
    earned as earned,
    find_claimable as find_claimable,
    members as members,
    membership as membership,
    programme as programme,
    programmes as programmes,
)
from consilium.applications.rewards.errors import NO_BUDGET, WRONG_NUMBER
from consilium.applications.rewards.model.codes import Member
from consilium.client import (
    Carried,
    CertifiedState,
    Committed,
    Keep,
    Session,
    as_one,
    carried,
    carry,
    enrolment_tags,
    events_of,
    first_position,
    patients,
    registry,
    rehearse,
    require_at_most,
)
from consilium.contracts.api import ID_BYTES, about_key
from consilium.formats import OfficialNumber
from consilium.ledger.api import SigningKey, codec

CONFIRMED_MAX: Final = 200
"""The maximum number of confirmations in one transaction."""

SIGNED_FOR_MS: Final = 30 * 60 * 1000
"""A signed claim is valid for one to two of these periods. Signing again in the same period gives identical bytes."""

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


@dataclass(frozen=True, slots=True)
class Places:
    """The institutions that accept a programme's vouchers, and how long a voucher is valid."""

    institutions: Sequence[bytes]
    lifetime_ms: int


@dataclass(frozen=True, slots=True)
class NewReward:
    """An earned voucher, which anyone with its code can spend. `done` is None if it had already been earned."""

    code: str
    link: str
    amount: int
    programme: ProgrammeDetails
    done: Committed | None


class Signed(NamedTuple):
    """The two signed operations of a claim, in submission order, and the voucher that they create."""

    acts: tuple[Carried[Any], Carried[Any]]
    voucher: Earned


async def open(session: Session, rules: contract.Open, places: Places | None = None) -> Committed:
    """Open a programme for the session's institution, or change its rules.

    With `places`, the same transaction reserves the programme's money for rewards. That is required once, and can be
    repeated to add places.

    Args:
        rules: The programme's name, end time and rewards.
        places: The institutions that accept the vouchers, and the vouchers' lifetime.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.unknown`, `identity.not_an_institution`, `identity.status_unchanged`, `rewards.too_many`,
            `rewards.bad_rules`, and as `Session.submit`.
    """

    async def submit_rules(batch_session: Session) -> Committed:
        return await _submit(batch_session, [("rewards.open", rules)])

    if places is None:
        return await submit_rules(session)
    reserve_money = hooks.BIND.provider()
    fact, institutions, lifetime_ms = contract.EARNED.name, places.institutions, places.lifetime_ms
    results: tuple[object, Committed] = await as_one(
        session,
        lambda batch_session: reserve_money(
            batch_session, rules.name, rules.until_ms, fact, institutions, lifetime_ms
        ),
        submit_rules,
    )
    return results[1]


async def mark(
    session: Session,
    programme: bytes,
    number: OfficialNumber,
    members: Sequence[patients.Member],
    *,
    partial: bool = False,
    patient: bytes | None = None,
) -> bytes:
    """Return a person's 16-byte enrolment tag, which is the same at every clinic but differs per programme.

    Only an admitting institution can obtain it, and the member sees that it did. Use a new tag within a week.

    Args:
        programme: The programme's id.
        number: The national identifier.
        members: The institutions that evaluate the OPRF, as from `patients.all_members`.
        partial: Whether to skip a clinic that does not respond. Its members are then not detected.
        patient: The person's account, whose erasure then destroys the link to the tag.

    Returns:
        The tag, for `admit`.

    Raises:
        Refused: `rewards.unknown`, `rewards.wrong_number` or `patients.*`.
    """
    rules = await session.state(contract.PROGRAMMES, programme)
    if rules is None:
        raise contract.UNKNOWN(programme.hex())
    if rules.scheme != number.scheme:
        raise WRONG_NUMBER(f"the programme needs {rules.scheme or 'no identifier'}, not {number.scheme}")

    async def is_enrolled(tag: bytes) -> bool:
        return await session.state(contract.MARKS, programme, tag[:ID_BYTES]) is not None

    scope = await _scope(session, programme)
    full_tag = await enrolment_tags.obtain(
        session,
        scope,
        number,
        members,
        via=programme,
        is_enrolled=is_enrolled,
        partial=partial,
        patient=patient,
    )
    return full_tag[:ID_BYTES]


async def lookups(
    session: Session, member: Member, members: Sequence[patients.Member] = ()
) -> enrolment_tags.TagReport:
    """Return who looked up a member by their national identifier.

    Args:
        member: The member's secret.
        members: Institutions to contact directly. The others are reached through the session's node.

    Returns:
        The lookups, and the institutions that did not respond.

    Raises:
        Refused: `rewards.no_member`.
    """
    scope = await _scope(session, (await membership(session, member.id)).programme)
    return await enrolment_tags.lookups(session, scope, member.id, member.signing, members)


async def unlink(session: Session, member: Member, members: Sequence[patients.Member] = ()) -> int:
    """Destroy the link from a member's national identifier to their membership, after the programme has ended.

    Args:
        member: The member's secret.
        members: As for `lookups`.

    Returns:
        The number of links that were destroyed.

    Raises:
        Refused: `rewards.no_member`, `patients.still_enrolled`, or the error of a clinic that does not respond.
    """
    scope = await _scope(session, (await membership(session, member.id)).programme)
    return await enrolment_tags.unlink(session, scope, member.id, member.signing, members)


async def admit(
    session: Session,
    programme: bytes,
    member: bytes,
    mark: bytes | None = None,
    *,
    instead: bool = False,
    keep: Keep | None = None,
) -> Committed:
    """Admit a member, as an admitting institution.

    Args:
        programme: The programme's id.
        member: The member's id.
        mark: The result of `mark`, if the programme requires a national identifier.
        instead: Whether the new key replaces a member's lost one.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `rewards.unknown`, `rewards.over`, `rewards.no_admitter`, `rewards.number_asked`,
            `rewards.admitted_already`, `rewards.no_member`, and as `Session.submit`.
    """
    return await _submit(session, [("rewards.admit", contract.Admit(programme, member, mark, instead))], keep)


async def confirm(session: Session, keys: Sequence[bytes], *, keep: Keep | None = None) -> Committed:
    """Confirm an attendance for each key. The keys are sorted, so that the chain does not reveal who came when.

    Args:
        keys: The public keys of the attendances, at most CONFIRMED_MAX.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.unknown`, `identity.not_an_institution`, `identity.status_unchanged`, and as
            `Session.submit`.
    """
    require_at_most(keys, CONFIRMED_MAX, "codes", "confirm the others after them")
    return await _submit(session, [("rewards.confirm", contract.Confirm(key)) for key in sorted(keys)], keep)


async def earn(
    session: Session, member: Member, thing: SigningKey, *, carrier: bytes | None = None
) -> NewReward:
    """Claim a reward with a member's secret and the key that proves the activity (`thing`).

    Any session will do, because `carrier`, or else the node's institution, relays the claim. Idempotent: the voucher
    is derived from the two secrets, so a repeated call returns the same one.

    Args:
        member: The member's secret.
        thing: The key that proves the activity.
        carrier: The id of the institution that relays the claim.

    Returns:
        The voucher's code, link and amount. `done` is None if it had already been earned.

    Raises:
        Refused: `rewards.*`, `accounts.not_enough` or `carrying.*`.
    """
    membership_state = await membership(session, member.id)
    programme_id = membership_state.programme
    details = await programme(session, programme_id)
    if details is None or details.budget is None:
        raise NO_BUDGET(programme_id.hex())
    activity = await find_claimable(session, details.rules, thing.public)
    if activity is None:
        async for earlier_reward in earned(session, member, about_key(thing.public)):
            return NewReward(earlier_reward.code, earlier_reward.link, earlier_reward.amount, details, None)
        raise contract.NOT_SEEN()
    chain_id, currency, time_ms = session.chain_id, details.rules.currency, await session.tip_ms()
    operations, voucher = signed(member, thing, chain_id, programme_id, currency, activity, time_ms)
    transaction = await carry(session.rpc, operations, institution=carrier)
    return NewReward(voucher.code, voucher.link, activity.kind.amount, details, transaction)


def signed(
    member: Member,
    thing: SigningKey,
    chain_id: bytes,
    programme: bytes,
    currency: bytes,
    seen: ClaimableActivity,
    time_ms: int,
) -> Signed:
    """Sign a reward claim and the creation of its voucher, with the member's key and the activity's key.

    Args:
        member: The member's secret.
        thing: The key that proves the activity.
        chain_id: The network's 32-byte id.
        programme: The programme's id.
        currency: The currency's id.
        seen: The attested activity.
        time_ms: The current block time, in milliseconds since 1970.

    Returns:
        The two signed operations in submission order, and the voucher.
    """
    end_ms = (time_ms // SIGNED_FOR_MS + 2) * SIGNED_FOR_MS
    make_voucher = hooks.EARNED.provider()
    secret = member.voucher_secret(about_key(thing.public))
    voucher = make_voucher(secret, chain_id, programme, currency, seen.kind.amount, end_ms)
    unsigned_claim = contract.Earn(
        fact=seen.kind.fact,
        seer=seen.seer,
        key=thing.public,
        member_key=member.signing.public,
        voucher=voucher.voucher,
        voucher_key=voucher.key,
        word=None,
        act=carried.UNSIGNED,
    )
    member_signature = carried.sign(
        member.signing, chain_id, "rewards.earn", unsigned_claim, not_after_ms=end_ms
    ).act
    member_signed_claim = msgspec.structs.replace(unsigned_claim, word=member_signature)
    return Signed(
        (
            carried.sign(thing, chain_id, "rewards.earn", member_signed_claim, not_after_ms=end_ms),
            voucher.act,
        ),
        voucher,
    )


async def clear(session: Session, members: Sequence[bytes]) -> Committed:
    """Delete the memberships of a programme that has ended.

    Args:
        members: The members' ids, at most `contract.CLEARED_MAX`.

    Returns:
        The committed transaction.

    Raises:
        Refused: `rewards.no_member`, `rewards.still_runs`, and as `Session.submit`.
    """
    require_at_most(members, contract.CLEARED_MAX, "members", "clear the others after them")
    return await _submit(session, [("rewards.clear", contract.Clear(list(members)))])


async def _scope(session: Session, programme_id: bytes) -> enrolment_tags.Scope:
    """Return the scope for enrolment tag lookups: the programme and its current and former clinics.

    Former clinics are included because they still store their members' tags.
    """
    rules = await session.state(contract.PROGRAMMES, programme_id)
    if rules is None:
        raise contract.UNKNOWN(programme_id.hex())
    admissions = events_of(
        session.rpc, (contract.ADMITTED.name,), programme_id, await first_position(session.rpc)
    )
    clinics = {*rules.admitters, *{admission.event.subjects[2] async for admission in admissions}}
    return enrolment_tags.Scope("rewards", programme_id, sorted(clinics), (rules.owner,))


async def _submit(
    session: Session, bodies: Sequence[tuple[str, codec.Wire]], save_transaction: Keep | None = None
) -> Committed:
    operations = [registry.operation(operation_name, body) for operation_name, body in bodies]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True, keep=save_transaction)
