"""Invite patients to join from home.

An invitation lets its holder propose one device's key for a managed account. It never hands the account over: even for
a new account, a second institution must approve that key.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from datetime import date
from typing import Annotated, Final

import msgspec

from consilium.appkit import Context, JobContext, Request, Response, RouteError, deaths, managed_session
from consilium.applications.recovery import client, contract, database as store
from consilium.applications.recovery.database import Invitation
from consilium.applications.recovery.errors import (
    HAS_OWN_KEY,
    INVITATION_ENDED,
    NEEDS_RECEPTION,
    NO_PATIENT,
    NO_PORTAL,
    WRONG_BIRTH_DATE,
)
from consilium.applications.recovery.routes import enrolment
from consilium.applications.recovery.routes.majority import latest_term_end_ms
from consilium.applications.recovery.routes.patients import Id, account_of, require_own_patient
from consilium.client import CertifiedState, Session, events_of, handover, is_erased
from consilium.contracts.api import (
    DAY_MS,
    compartments_of,
    identity,
    representation,
    takeover_digest,
)
from consilium.database import Database, DatabaseTransaction
from consilium.formats import dates
from consilium.ledger.api import Refused, verify

TOKEN_BYTES: Final = 16
CLAIM_LOCK: Final = "recovery-invitations"
CLAIM_LOCK_TIMEOUT_S: Final = 30.0
_INELIGIBLE: Final = (HAS_OWN_KEY.code, NEEDS_RECEPTION.code, NO_PATIENT.code, "death.in_effect")


class Invitee(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The account of a patient whom the institution knows."""

    patient: Id


class Issued(msgspec.Struct, frozen=True):
    """A new invitation. Send the link only to an address that the institution already has for the patient."""

    link: str
    until_ms: int


class Credentials(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The token from an invitation's link, and the patient's date of birth."""

    token: Annotated[str, msgspec.Meta(max_length=4 * TOKEN_BYTES)]
    born: date


class Acceptance(Credentials, frozen=True, forbid_unknown_fields=True):
    """An invitation, and the account claim that the patient's device has encrypted for the institution."""

    sealed: bytes


class Offer(msgspec.Struct, frozen=True):
    """What a device needs to claim an account, and the credentials with which it submits the claim."""

    institution: str
    account: str
    name: str
    generation: int
    compartments: list[str]
    credentials: Credentials


async def invite(context: Context, request: Request) -> Response:
    """Create an invitation, which replaces the patient's earlier one."""
    patient = await require_own_patient(context, request.value.patient)
    if not context.portal_url:
        raise NO_PORTAL()
    try:
        born = dates.parse_day(await context.birth_date(patient) or "")
    except ValueError:
        raise NEEDS_RECEPTION("the patient's complete date of birth is not recorded") from None
    name = (await context.names([patient])).get(patient, "")
    until_ms = context.session.clock_ms + context.settings.invitation_days * DAY_MS
    token = await issue(context, patient, name, born, until_ms, is_login=False)
    return Response(Issued(f"{context.portal_url}#/join/invitation-{token}", until_ms), patients=[patient])


async def withdraw(context: Context, request: Request) -> Response:
    """End a patient's invitations, if there are any."""
    patient = await require_own_patient(context, request.value.patient)
    await _write(context.database, lambda transaction: store.delete(transaction, patient))
    return Response(patients=[patient])


async def open_invitation(context: Context, request: Request) -> Response:
    """Describe the account to the holder of an invitation. This does not use the invitation up."""
    credentials: Credentials = request.value
    invitation, _ = await _authenticate(context, credentials)
    return await offer(context, invitation.patient, invitation.name, credentials)


async def accept(context: Context, request: Request) -> Response:
    """Use an invitation to propose a device's key. Repeating the request has no effect while the proposal is open."""
    acceptance: Acceptance = request.value
    session = context.session
    claim = handover.open_claim(session, acceptance.sealed)
    patient = bytes(claim.patient)
    if await _is_proposed(session, claim):
        return Response()
    await _authenticate(context, acceptance)  # Only the holder of an invitation may wait for the lock.
    async with context.database.exclusive(CLAIM_LOCK, CLAIM_LOCK_TIMEOUT_S):
        if await _is_proposed(session, claim):
            return Response()
        invitation, patient_session = await _authenticate(context, acceptance)
        if patient != invitation.patient or not await _has_valid_key(session, claim):
            raise Refused("identity.bad_proof", "the claim has no valid new key for the invited patient")
        await enrolment.propose(session, patient_session, claim, acceptance.sealed, is_from_home=True)
        await _write(context.database, lambda transaction: store.delete(transaction, patient))
    return Response(patients=[patient])


async def expire(context: JobContext) -> None:
    """Run the background job that deletes expired invitations."""
    await _write(context.database, lambda transaction: store.expire(transaction, context.session.clock_ms))


async def issue(
    context: Context, patient: bytes, name: str, born: date, until_ms: int, *, is_login: bool
) -> str:
    """Store an invitation, and return its token. Raises Refused unless the patient may join from home."""
    await _require_eligible(context, patient, born)
    token, last_proposal_ms = secrets.token_hex(TOKEN_BYTES), await _last_proposal_ms(context, patient)
    invitation = Invitation(patient, name, born, until_ms, is_login, last_proposal_ms)
    await _write(context.database, lambda transaction: store.put(transaction, token, invitation))
    return token


async def offer(context: Context, patient: bytes, name: str, credentials: Credentials) -> Response:
    """Return the offer for a patient's device."""
    session = context.session
    generation = (await account_of(session, patient)).generation
    compartments = await CertifiedState(session.rpc).judge(lambda state: compartments_of(state, patient))
    compartment_ids = [compartment.hex() for compartment in compartments]
    body = Offer(session.identity.hex(), patient.hex(), name, generation, compartment_ids, credentials)
    return Response(body, patients=[patient])


async def require_independent_adult(context: Context, patient: bytes, born: date) -> None:
    """Refuse a patient whose post or password is likely to be in someone else's hands.

    A guardian could otherwise pass the first check, give the second approval, and so become the patient.
    """
    session = context.session
    now_ms = max(await session.tip_ms(), session.clock_ms)
    if await is_erased(session, patient):
        raise NO_PATIENT()
    if await deaths.has_died(session, context.database, [patient]):
        raise RouteError(
            Refused(
                "death.in_effect", f"the ledger or this institution records the death of {patient.hex()}"
            ),
            409,
        )
    if latest_term_end_ms(born.isoformat(), context.settings.age_of_majority, now_ms) is not None:
        raise NEEDS_RECEPTION("the patient is a minor")
    if representation.current(await account_of(session, patient), representation.GUARDIAN, now_ms):
        raise NEEDS_RECEPTION("the patient has a guardian")


async def _require_eligible(context: Context, patient: bytes, born: date) -> Session:
    """Return the session of the patient's managed wallet. Raises Refused with a code in _INELIGIBLE."""
    await require_independent_adult(context, patient, born)
    if (patient_session := await managed_session(context, patient)) is None:
        raise HAS_OWN_KEY()
    if await enrolment.has_linked_guardian(patient_session):
        raise NEEDS_RECEPTION("the patient has a guardian")
    return patient_session


async def _authenticate(context: Context, credentials: Credentials) -> tuple[Invitation, Session]:
    """Return an open invitation and the managed wallet's session. The error never says why an invitation has ended."""
    database, token, now_ms = context.database, credentials.token, context.session.clock_ms

    def exists() -> bool:
        database.prepare(store.SCHEMA)
        with database.read() as transaction:
            return store.get(transaction, token, now_ms) is not None

    # An unknown token must not occupy the database's only writer.
    if not await database.query(exists):
        raise INVITATION_ENDED()
    invitation = await _write(
        database, lambda transaction: store.check_date(transaction, token, credentials.born, now_ms)
    )
    if invitation is None:
        raise INVITATION_ENDED()
    if invitation.born != credentials.born:
        raise RouteError(WRONG_BIRTH_DATE(), 422, field="born")
    # The ledger shows that an invitation was used even if the row has survived, for example in a disk snapshot.
    if await _last_proposal_ms(context, invitation.patient) > invitation.last_proposal_ms:
        raise INVITATION_ENDED()
    try:
        return invitation, await _require_eligible(context, invitation.patient, invitation.born)
    except Refused as refusal:
        if refusal.code not in _INELIGIBLE:
            raise
        raise INVITATION_ENDED() from None


async def _is_proposed(session: Session, claim: handover.Claim) -> bool:
    proposals = await client.proposals(session, bytes(claim.patient))
    return any((proposal.proposer, proposal.key) == (session.identity, claim.key) for proposal in proposals)


async def _has_valid_key(session: Session, claim: handover.Claim) -> bool:
    """Check the key as the ledger will, so that a malformed claim cannot cancel an earlier proposal."""
    patient, key = bytes(claim.patient), bytes(claim.key)
    digest = takeover_digest(
        chain_id=session.chain_id,
        patient=patient,
        key=key,
        encryption_key=bytes(claim.encryption_key),
        generation=(await account_of(session, patient)).generation,
    )
    return verify(key, digest, bytes(claim.proof)) and await session.state(identity.KEYS, key) is None


async def _last_proposal_ms(context: Context, patient: bytes) -> int:
    events = events_of(context.session.rpc, [contract.PROPOSED.name], patient)
    # A guardian is also a subject of the proposals for the people whom they represent.
    times_ms = [logged.event.time_ms async for logged in events if logged.event.subjects[0] == patient]
    return max(times_ms, default=0)


async def _write[T](database: Database, change: Callable[[DatabaseTransaction], T]) -> T:
    def run() -> T:
        database.prepare(store.SCHEMA)
        with database.write() as transaction:
            return change(transaction)

    return await database.run(run)
