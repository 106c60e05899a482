"""Enrolment tags, with which the ledger rejects a second enrolment of one person in a trial or programme.

Any member can evaluate the OPRF for any use, because the key members see only a blinded point. Its output therefore
is never published. It only locates a random tag in the database of the institution that enrolled the person.
That institution checks who asks, logs the lookup for the person, and can delete the link (docs/adr/0115).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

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

_T = TypeVar("_T")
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
        """The scope as requests name it."""
        return rpc.ScopeValue(self.application, Hex16(self.id))


@dataclass(frozen=True, slots=True)
class TagReport:
    """The number of stored links to a person's tag, its lookups (newest first) and the institutions that failed."""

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
    output = output_for(f"{scope.application}/{scope.id.hex()}")
    if await is_enrolled(output):  # Release ef180154 put the output itself on the ledger.
        return output
    stores, asker = await _stores(session, scope, members), patients.asker_of(session)

    async def find(one: Member) -> rpc.TagValue:
        locator = _LOCATOR.digest(one.institution, output)
        return await rpc.find(one.rpc, asker, one.institution, scope.value, via, locator, session.clock_ms)

    answers = await patients.ask_all(_distinct(stores), lambda one: _at_current_height(session, one, find))
    found = [answer for _, answer in answers if not isinstance(answer, Refused)]
    for member, answer in answers:
        if isinstance(answer, Refused) and not (partial and found):
            raise _unanswered(Fault(member.institution, answer), "cannot check for an earlier enrolment")
    stored = sorted({bytes(one.tag) for one in found if one.tag is not None})
    for tag in stored:
        if await is_enrolled(tag):
            return tag
    # Concurrent enrolments receive the same nonces and so derive the same tag, which the ledger accepts once.
    tag = stored[0] if stored else _TAG.digest(output, *(one.nonce for one in found))
    if via == scope.id:
        own = await institution_of(session)
        if (store := stores.get(own)) is None:
            raise Refused("patients.no_tag_store", own.hex())
        at = store.institution
        if patient is not None and at != own:
            raise Refused(
                "patients.no_tag_store", "only an institution with a validator can name the account"
            )
        await rpc.store(
            store.rpc,
            asker,
            at,
            scope.value,
            locator=_LOCATOR.digest(at, output),
            tag=tag,
            directory_locator=patients.locator(at, output_for(patients.FINDING)) if at == own else None,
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
        raise _unanswered(report.faults[0], "a link may remain")
    return report.links


async def institution_of(session: Session) -> bytes:
    """Return the id of the institution that the session's identity is or works for."""
    known = await session.identity_of(session.identity)
    return session.identity if known.kind == identity.INSTITUTION else known.sponsor or session.identity


async def can_name_accounts(session: Session) -> bool:
    """Return whether the session's institution runs a validator, and so may pass a `patient` to `obtain`."""
    own = await institution_of(session)
    return any(one.institution == own for one in await patients.all_members(session))


async def _as_person(
    session: Session, method: rpc.PersonMethod, scope: Scope, asker: Asker, members: Sequence[Member]
) -> TagReport:
    async def ask(one: Member) -> rpc.LinksValue:
        return await rpc.as_person(one.rpc, method, asker, one.institution, scope.value, session.clock_ms)

    stores = _distinct(await _stores(session, scope, members))
    answers = await patients.ask_all(stores, lambda one: _at_current_height(session, one, ask))
    found = [answer for _, answer in answers if not isinstance(answer, Refused)]
    lines = sorted((line for one in found for line in one.lines), key=lambda line: -line.time_ms)
    faults = [Fault(one.institution, answer) for one, answer in answers if isinstance(answer, Refused)]
    return TagReport(sum(one.links for one in found), tuple(lines), tuple(faults))


async def _at_current_height(session: Session, member: Member, ask: Callable[[Member], Awaitable[_T]]) -> _T:
    """Ask a node. If its state causes a refusal, let it catch up with the session's node and ask again."""
    try:
        return await ask(member)
    except Refused as refusal:
        if refusal.code not in _DEPENDS_ON_STATE:
            raise
    height = (await session.rpc.status())["height"]
    await CATCH_UP.poll(member.rpc.status, lambda status: status["height"] >= height)
    return await ask(member)


async def _stores(session: Session, scope: Scope, members: Sequence[Member]) -> dict[bytes, Member]:
    """Map each enrolling institution to the one that stores its tags. All callers must agree, so only validators do."""
    direct = {one.institution: one for one in members}
    nodes = {one.institution: direct.get(one.institution, one) for one in await patients.all_members(session)}
    host = next((nodes[one] for one in scope.hosts if one in nodes), None)
    return {one: store for one in scope.enrollers if (store := nodes.get(one, host)) is not None}


def _distinct(stores: dict[bytes, Member]) -> list[Member]:
    by_id = {one.institution: one for one in stores.values()}
    return [by_id[one] for one in sorted(by_id)]


def _unanswered(fault: Fault, consequence: str) -> Refused:
    refusal = fault.refusal
    detail = f"{consequence} at {fault.institution.hex()}" + (f": {refusal.detail}" if refusal.detail else "")
    return Refused(refusal.code, detail, refusal.entry)
