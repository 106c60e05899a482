"""Detect duplicate services: the provider chooses a claim's marks, and the payer interprets them."""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec.structs import replace

from consilium.applications.claims import client
from consilium.applications.claims.contract import LINES, Claim, version_2
from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim
from consilium.applications.claims.formats.fhir_details import details_of
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.nullifiers import mark_of, marked, prove
from consilium.applications.claims.model.private_data import BillText, DetailedBillText
from consilium.applications.claims.model.reasons import Reason
from consilium.applications.claims.model.service_marks import OFFSET_MAX, ServiceMarks
from consilium.applications.claims.model.services import BilledService, service_of
from consilium.client import Session, contract_version

_CONTRACT: Final = version_2.CONTRACT


async def with_marks(session: Session, person: bytes, text: BillText) -> BillText:
    """Add the nullifier proofs that the contract version in force requires, assuming that no other claim is similar.

    Raises Refused `claims.too_many_lines`.
    """
    bill = text.bill
    if bill.use != "claim":
        return text
    if await contract_version(session, _CONTRACT.name) < _CONTRACT.version:
        proofs = await asyncio.to_thread(marked, session.wallet, session.chain_id, person, bill)
        return replace(text, proofs=proofs)
    details = details_of(bill)
    offsets = (0,) * len(ServiceMarks(bill, details).shared)
    return await _proved(
        session, person, DetailedBillText(bill, (), text.earlier, text.evidence, details, offsets)
    )


async def past_similar_claims(
    session: Session, book: ClaimsDatabase, person: bytes, text: BillText, related: set[bytes]
) -> BillText | None:
    """Move each shared mark that a similar claim holds to the next free ordinal.

    Args:
        related: The claims that this one corrects or follows, whose marks it may share.

    Returns:
        The claim with its new proofs, or None if no mark can move or the claim is an exact duplicate.
    """
    if not isinstance(text, DetailedBillText):
        return None
    moved = text
    for _ in range(OFFSET_MAX):
        shared = moved.proofs[len(moved.proofs) - len(moved.offsets) :]
        entries = await session.rpc.states([LINES.key(session.identity, mark_of(one)) for one in shared])
        claims = [set() if raw is None else set(LINES.decode(raw).claims) for raw in entries]
        claims = [some if related.isdisjoint(some) else set() for some in claims]
        active = await client.still_active(session, sorted(set().union(*claims)))
        if not active:
            return None if moved is text else moved
        if any([_is_duplicate(text, await book.claim(one)) for one in active]):
            return None
        offsets = (
            one + (not some.isdisjoint(active)) for one, some in zip(moved.offsets, claims, strict=True)
        )
        moved = await _proved(session, person, replace(moved, offsets=tuple(offsets)))
    return None


async def suspicion(session: Session, book: ClaimsDatabase, claim: KnownClaim, state: Claim) -> Reason | None:
    """Return why a person must review a claim before its payer approves it, or None."""
    text = claim.text
    if text.bill.use != "claim":
        return None
    if isinstance(text, DetailedBillText):
        marks = ServiceMarks(text.bill, text.details)
        if any(text.offsets) or marks.has_repeats:
            return reasons.SUSPECTED_DUPLICATE
        if not marks.is_complete:
            return reasons.UNCHECKED
    elif await contract_version(session, _CONTRACT.name, state.submitted_ms) >= _CONTRACT.version:
        return reasons.UNCHECKED
    if any(line.first_day is None and line.last_day is None for line in text.bill.lines):
        return reasons.UNCHECKED
    return reasons.SUSPECTED_DUPLICATE if await similar_claims(session, book, claim, state) else None


async def similar_claims(
    session: Session, book: ClaimsDatabase, claim: KnownClaim, state: Claim
) -> list[KnownClaim]:
    """Return the patient's earlier active claims to the same payer that may bill one of this claim's services.

    This finds what marks cannot: claims from before the vote, times in another zone, and another provider's claim
    for the same performer. For a denied claim on appeal, later claims count too.
    """
    services = _services(claim.text)

    def is_similar(other: KnownClaim) -> bool:
        return any(
            one.resembles(each)
            and (other.provider == claim.provider or not set(one.performers).isdisjoint(each.performers))
            for each in _services(other.text)
            for one in services
        )

    found = [
        one
        for one in await book.of_same_patient(claim.look)
        if one.id != claim.id and one.payer == claim.payer and is_similar(one)
    ]
    if not found:
        return []
    ids, order = [one.id for one in found], (state.submitted_ms, claim.id)
    active, is_revived = await client.still_active(session, ids), state.state == "denied"
    return [
        one
        for one, other in zip(found, await client.look(session, ids), strict=True)
        if one.id in active and (is_revived or other is None or (other.submitted_ms, one.id) < order)
    ]


async def _proved(session: Session, person: bytes, text: DetailedBillText) -> DetailedBillText:
    inputs = ServiceMarks(text.bill, text.details).inputs(session.chain_id, person, text.offsets)
    return replace(text, proofs=await asyncio.to_thread(prove, session.wallet, inputs))


def _is_duplicate(text: DetailedBillText, holder: KnownClaim | None) -> bool:
    """Return whether a claim exactly duplicates the holder of a shared mark, which may predate exact marks.

    If the holder is not in the database, only a body site or a performer can set the new claim apart.
    """
    if holder is None:
        return not any(one.sites or one.performers for one in text.details)
    keys = {key for one in _services(text) for key in one.exact_keys()}
    return any(key in keys for one in _services(holder.text) for key in one.exact_keys())


def _services(text: BillText) -> list[BilledService]:
    if text.bill.use != "claim":
        return []
    details = text.details if isinstance(text, DetailedBillText) else details_of(text.bill)
    return [one for pair in zip(text.bill.lines, details, strict=True) if (one := service_of(*pair))]
