"""Enrolment tags, with which the ledger rejects a second enrolment of one person in a trial or programme.

Any member can evaluate the OPRF for any use, because the key members see only a blinded point. Its output therefore
is never published. It only locates a random tag in the database of the institution that enrolled the person.
That institution checks who asks, logs the lookup for the person, and can delete the link (docs/adr/0050).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Fault, Member
from consilium.client.rpc import enrolment_tags as rpc
from consilium.client.rpc.patients import Asker, LineValue
from consilium.client.rpc.values import Hex16
from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.formats.national_identifiers import OfficialNumber
from consilium.ledger.crypto import SigningKey, Tag
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

CATCH_UP: Final = Retry(first_s=0.02, max_s=0.5, within_s=3.0)

_DEPENDS_ON_STATE: Final = ("patients.tag_not_needed", "patients.still_enrolled", "patients.bad_signature")
_LOCATOR: Final = Tag("consilium/enrolment-locator/1")
_TAG: Final = Tag("consilium/enrolment-tag/1")


@dataclass(frozen=True, slots=True)
class Scope:
    """An application's trial or programme, in which each person may enrol once.

    `enrollers` are all institutions that enrol or have enrolled people in it. If one of them has no validator, the
    first of `hosts` that has one stores its tags.
    """

    application: str
    id: bytes
    enrollers: Sequence[bytes]
    hosts: Sequence[bytes]

    @property
    def value(self) -> rpc.ScopeValue:
        """The scope in the form that RPC requests use."""
        return rpc.ScopeValue(self.application, Hex16(self.id))


@dataclass(frozen=True, slots=True)
class TagReport:
    """A report on a person's enrolment tag: how many stored links lead from their national identifier to it, who looked
    it up (newest first), and which institutions failed to respond.
    """

    links: int
    lookups: tuple[LineValue, ...]
    faults: tuple[Fault, ...]


async def obtain(
    session: Session,
    scope: Scope,
    number: OfficialNumber,
    members: Sequence[Member],
    *,
    via: bytes,
    is_enrolled: Callable[[bytes], Awaitable[bool]],
    partial: bool = False,
    patient: bytes | None = None,
) -> bytes:
    """Return the 32-byte tag with which a person is enrolled in a scope, or else a new one.

    If `via` is the scope itself, this stores a new tag, which must be used within a week.

    Args:
        scope: The trial or programme.
        number: The person's national identifier.
        members: The institutions that evaluate the OPRF, as from `patients.all_members`.
        via: The id of the scope in which the caller enrols the person, which entitles it to ask.
        is_enrolled: Returns whether the ledger has an enrolment with a tag.
        partial: Whether to continue if another institution fails. Its enrolments are then not detected.
        patient: The person's account. Its owner then sees the lookups, and its erasure destroys the link. The caller
            must run a validator, because a host must not learn the account.

    Raises:
        Refused: `patients.tag_not_needed`, `patients.no_tag_store`, the error of an institution that does not
            respond, and as `patients.tag`.
    """
    output_for, _ = await patients.evaluate(session, number, members)
    oprf_output = output_for(f"{scope.application}/{scope.id.hex()}")
    if await is_enrolled(oprf_output):  # Release ef180154 put the output itself on the ledger.
        return oprf_output
    stores, requester = await _tag_stores(session, scope, members), patients.asker_of(session)

    async def find_tag(member: Member) -> rpc.TagValue:
        locator = _LOCATOR.digest(member.institution, oprf_output)
        return await rpc.find(
            member.rpc, requester, member.institution, scope.value, via, locator, session.clock_ms
        )

    responses = await patients.ask_all(
        _distinct_members(stores), lambda member: _at_current_height(session, member, find_tag)
    )
    tag_responses = [response for _, response in responses if not isinstance(response, Refused)]
    for member, response in responses:
        if isinstance(response, Refused) and not (partial and tag_responses):
            raise _fault_error(Fault(member.institution, response), "cannot check for an earlier enrolment")
    stored_tags = sorted({bytes(response.tag) for response in tag_responses if response.tag is not None})
    for tag in stored_tags:
        if await is_enrolled(tag):
            return tag
    # Concurrent enrolments receive the same nonces and so derive the same tag, which the ledger accepts once.
    tag = (
        stored_tags[0]
        if stored_tags
        else _TAG.digest(oprf_output, *(response.nonce for response in tag_responses))
    )
    if via == scope.id:
        own_institution = await institution_of(session)
        if (store := stores.get(own_institution)) is None:
            raise Refused("patients.no_tag_store", own_institution.hex())
        store_institution = store.institution
        if patient is not None and store_institution != own_institution:
            raise Refused(
                "patients.no_tag_store", "only an institution with a validator can link a tag to an account"
            )
        await rpc.store(
            store.rpc,
            requester,
            store_institution,
            scope.value,
            locator=_LOCATOR.digest(store_institution, oprf_output),
            tag=tag,
            directory_locator=patients.locator(store_institution, output_for(patients.FINDING))
            if store_institution == own_institution
            else None,
            time_ms=session.clock_ms,
            patient=patient,
        )
    return tag


async def lookups(
    session: Session, scope: Scope, person: bytes, signing: SigningKey, members: Sequence[Member] = ()
) -> TagReport:
    """Return who obtained a person's tag, according to the institutions that store it.

    Args:
        scope: The trial or programme.
        person: The person's pseudonym in the scope.
        signing: That pseudonym's key.
        members: Institutions to contact directly. The others are reached through the session's node.
    """
    return await _as_person(session, rpc.LOOKUPS, scope, Asker(session.chain_id, person, signing), members)


async def unlink(
    session: Session, scope: Scope, person: bytes, signing: SigningKey, members: Sequence[Member] = ()
) -> int:
    """Destroy the links from a person's national identifier to their tag, and return their number. It is idempotent.

    Args:
        scope: The trial or programme.
        person: The person's pseudonym in the scope.
        signing: That pseudonym's key.
        members: Institutions to contact directly. The others are reached through the session's node.

    Raises:
        Refused: `patients.still_enrolled`, or the error of an institution that does not respond.
    """
    report = await _as_person(session, rpc.UNLINK, scope, Asker(session.chain_id, person, signing), members)
    if report.faults:
        raise _fault_error(report.faults[0], "a link may remain")
    return report.links


async def institution_of(session: Session) -> bytes:
    """Return the id of the institution that the session's identity is or works for."""
    own_identity = await session.identity_of(session.identity)
    return (
        session.identity
        if own_identity.kind == identity.INSTITUTION
        else own_identity.sponsor or session.identity
    )


async def can_name_accounts(session: Session) -> bool:
    """Return whether the session's institution runs a validator. Only such an institution may pass a patient's account
    id to `obtain` when it requests an enrolment tag.
    """
    own_institution = await institution_of(session)
    return any(member.institution == own_institution for member in await patients.all_members(session))


async def _as_person(
    session: Session, method: rpc.PersonMethod, scope: Scope, requester: Asker, members: Sequence[Member]
) -> TagReport:
    async def query_store(member: Member) -> rpc.LinksValue:
        return await rpc.as_person(
            member.rpc, method, requester, member.institution, scope.value, session.clock_ms
        )

    stores = _distinct_members(await _tag_stores(session, scope, members))
    responses = await patients.ask_all(
        stores, lambda member: _at_current_height(session, member, query_store)
    )
    link_responses = [response for _, response in responses if not isinstance(response, Refused)]
    log_entries = sorted(
        (log_entry for response in link_responses for log_entry in response.lines),
        key=lambda log_entry: -log_entry.time_ms,
    )
    faults = [
        Fault(member.institution, response) for member, response in responses if isinstance(response, Refused)
    ]
    return TagReport(sum(response.links for response in link_responses), tuple(log_entries), tuple(faults))


async def _at_current_height[T](
    session: Session, member: Member, send_request: Callable[[Member], Awaitable[T]]
) -> T:
    """Send a request to a member's node. If it fails because of that node's state, wait for the node to catch up with
    the session's node and retry.
    """
    try:
        return await send_request(member)
    except Refused as refusal:
        if refusal.code not in _DEPENDS_ON_STATE:
            raise
    height = (await session.rpc.status())["height"]
    await CATCH_UP.poll(member.rpc.status, lambda status: status["height"] >= height)
    return await send_request(member)


async def _tag_stores(session: Session, scope: Scope, members: Sequence[Member]) -> dict[bytes, Member]:
    """Map each institution that enrols people in the trial or programme to the institution that stores its enrolment
    tags. Only institutions with a validator store tags, because all callers must choose the same store.
    """
    direct_members = {member.institution: member for member in members}
    members_by_id = {
        member.institution: direct_members.get(member.institution, member)
        for member in await patients.all_members(session)
    }
    host = next(
        (members_by_id[institution] for institution in scope.hosts if institution in members_by_id), None
    )
    return {
        enroller: store
        for enroller in scope.enrollers
        if (store := members_by_id.get(enroller, host)) is not None
    }


def _distinct_members(stores: dict[bytes, Member]) -> list[Member]:
    members_by_id = {member.institution: member for member in stores.values()}
    return [members_by_id[institution] for institution in sorted(members_by_id)]


def _fault_error(fault: Fault, consequence: str) -> Refused:
    refusal = fault.refusal
    detail = f"{consequence} at {fault.institution.hex()}" + (f": {refusal.detail}" if refusal.detail else "")
    return Refused(refusal.code, detail, refusal.entry)
