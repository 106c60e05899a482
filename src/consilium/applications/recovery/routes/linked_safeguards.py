"""The safeguards of a linked account's handover: the signed identity check, and the events that stop it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from consilium.appkit import JobContext, RouteError, deaths, identity_documents
from consilium.applications.recovery import client, contract
from consilium.applications.recovery.database import linked_claims as store
from consilium.applications.recovery.database.linked_claims import DeviceKey, IdentityCheck, LinkedClaim
from consilium.applications.recovery.routes.patients import account_of
from consilium.client import CertifiedState, Session, events_of
from consilium.contracts.api import identity, representation
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Digest, Refused, StateReader, Tag, verify

_CHECK: Final = Tag("consilium/identity-check/1")


async def read[T](context: JobContext, work: Callable[[DatabaseTransaction], T]) -> T:
    """Call a function in a read transaction."""

    def run() -> T:
        context.database.prepare(store.SCHEMA)
        with context.database.read() as transaction:
            return work(transaction)

    return await context.database.query(run)


async def write[T](context: JobContext, work: Callable[[DatabaseTransaction], T]) -> T:
    """Call a function in a write transaction."""

    def run() -> T:
        context.database.prepare(store.SCHEMA)
        with context.database.write() as transaction:
            return work(transaction)

    return await context.database.run(run)


async def record_check(
    context: JobContext, patient: bytes, key: bytes, document: identity_documents.IdentityDocument
) -> None:
    """Sign and store the document that the holder of a proposed key has shown. Her device fetches it later."""
    try:
        identity_documents.validate(document)
    except Refused as refusal:
        raise RouteError(refusal, 422, field="national_number") from None
    session, signing_key = context.session, context.session.wallet.signing
    check = IdentityCheck(
        patient.hex(), key.hex(), document, session.identity.hex(), signing_key.public.hex()
    )
    signed_check = replace(check, signature=signing_key.sign(_digest(session, check)).hex())
    await write(context, lambda transaction: store.put_check(transaction, signed_check))


async def is_valid(session: Session, check: IdentityCheck, device: DeviceKey) -> bool:
    """Return whether an institution other than the claimed account's own has checked the device's holder."""
    checker, checker_key = bytes.fromhex(check.institution), bytes.fromhex(check.institution_key)
    if bytes.fromhex(check.patient) != device.source or bytes.fromhex(check.key) not in device.source_keys:
        return False
    if not check.signature or not verify(
        checker_key, _digest(session, check), bytes.fromhex(check.signature)
    ):
        return False
    try:
        identity_documents.validate(check.document)
    except Refused:
        return False

    def is_second_institution(state: StateReader) -> bool:
        source = identity.IDENTITIES.get(state, device.source)
        return (
            source is not None
            and checker != source.sponsor
            and identity.has_role(state, checker, identity.MANAGER)
            and identity.key_standing(state, checker, checker_key, session.clock_ms) is None
        )

    return await CertifiedState(session.rpc).judge(is_second_institution)


def _digest(session: Session, check: IdentityCheck) -> Digest:
    return _CHECK.digest(session.chain_id, msgspec.json.encode(replace(check, signature="")))


async def obstacle_to(context: JobContext, device: DeviceKey) -> str:
    """Return why a handover must stop, or an empty string. An erasure of either account ends their link."""
    session = context.session
    if device.source not in (await context.person(device.account)).accounts:
        return "link"
    if await deaths.stages(session, context.database, [device.account]):
        return "death"
    source = await session.state(identity.IDENTITIES, device.source)
    return "" if source is not None and {*device.source_keys} <= {*source.keys} else "keys"


async def has_new_guardian(session: Session, claim: LinkedClaim) -> bool:
    """Return whether a current guardian was appointed after the claim, so that its review may have missed that."""
    account = claim.device.account
    guardians = representation.current(
        await account_of(session, account), representation.GUARDIAN, session.clock_ms
    )
    if guardian_ids := {guardian.identity for guardian in guardians}:
        async for entry in events_of(session.rpc, (representation.APPOINTED.name,), account):
            if entry.event.time_ms > claim.requested_ms and entry.event.subjects[1] in guardian_ids:
                return True
    return False


async def may_hand_over(context: JobContext, account: bytes, key: bytes) -> bool:
    """Return whether an approved key may have the account. Only a linked claim can have been stopped meanwhile."""
    claim = await read(context, lambda transaction: store.claim_of(transaction, account))
    if claim is None or claim.device.key != key:
        return claim is None or key not in claim.replaced_keys
    # The approval can arrive before the claim is stored as proposed.
    is_due = claim.ready_ms is not None and claim.ready_ms <= await context.session.tip_ms()
    return (
        is_due
        and not await obstacle_to(context, claim.device)
        and not await has_new_guardian(context.session, claim)
    )


async def approve_announced_key(context: JobContext, account: bytes, proposal: contract.Recovery) -> None:
    """Approve a holder's proposal, if one of our patients has announced its key for an account that is linked to hers.

    This institution checked her when she enrolled, so it is the second institution that the ledger requires.
    """
    session = context.session
    if session.identity in proposal.approved_by:
        return
    for device in await read(context, lambda transaction: store.device_keys_for(transaction, account)):
        if (
            device.key == proposal.key
            and (await session.identity_of(device.source)).sponsor == session.identity
            and (await account_of(session, account)).manager == proposal.proposer
            and not await obstacle_to(context, device)
        ):
            try:
                await client.approve(session, account, proposal.key)
            except Refused:
                # An earlier attempt may have committed after its timeout.
                open_proposals = await client.proposals(session, account)
                if not any(
                    entry.key == device.key and session.identity in entry.approved_by
                    for entry in open_proposals
                ):
                    raise
            return
