"""Remove a patient's lost device, and review what lost keys granted. These functions need protocol version 7.

for grant in await suspended(session):  # after a recovery, or after `remove_device`
    await review(session, grant, is_confirmed=grant.grantee in people_whom_i_trust)
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.consent.representation import TakenOver, replace_wallet
from consilium.client.operations.network.history import consents_of, in_parts
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import consent, lost_keys
from consilium.contracts.people import guests
from consilium.contracts.registry import operation
from consilium.ledger.state import StateReader

LINK: Final = "link"
PERMIT: Final = "permit"
EXECUTOR: Final = "executor"
_NO_CUSTODIANS: Mapping[bytes, RpcClient] = {}


@dataclass(frozen=True, slots=True)
class SuspendedGrant:
    """Something that lost keys granted, and that has no effect until it is confirmed.

    `kind` is `permit`, `link`, `guardian`, `delegate` or `executor`. `id` is the consent's id, or else the person's.
    `patient` is the person whose records it opens, and `grantee` is None for a permit to everyone. The ledger has no
    `granted_ms` for an appointment, and no `not_after_ms` for an executor.
    """

    kind: str
    id: bytes
    patient: bytes
    grantee: bytes | None
    granted_ms: int | None
    not_after_ms: int | None


async def remove_device(
    session: Session,
    fresh: Wallet,
    save: Callable[[Wallet], None],
    *,
    custodians: Mapping[bytes, RpcClient] = _NO_CUSTODIANS,
) -> TakenOver:
    """Lock a lost device out: replace the patient's keys, start new epochs, and suspend what the old keys granted.

    All devices share one wallet, so each remaining device needs a copy of the new one.

    Args:
        session: The patient's session, on a device that they still have.
        fresh: The patient's new wallet.
        save: Stores the new wallet and its epoch secrets durably. It is called before anything is published.
        custodians: The custodians that receive their shares immediately. Use `deliver_shares` for the others.

    Returns:
        The new wallet, its session and the committed transaction.

    Raises:
        Refused: `transaction.unknown_operation` before protocol version 7, and as `representation.take_over`.
    """
    return await replace_wallet(
        session, fresh, save, custodians, "lost_keys.replace", lost_keys.ReplaceLostKeys
    )


async def suspended(session: Session) -> list[SuspendedGrant]:
    """Return the grants that wait for the confirmation of the session's patient.

    Returns:
        The representatives, the executor, and then the permits and share links, oldest first.
    """
    patient, now_ms, state = session.identity, await session.tip_ms(), CertifiedState(session.rpc)
    suspension = await state.judge(lambda reader: lost_keys.suspension_of(reader, patient, now_ms))
    if suspension is None:
        return []
    grants = [
        SuspendedGrant(
            appointee.capacity, appointee.identity, patient, appointee.identity, None, appointee.not_after
        )
        for appointee in suspension.representatives
    ]
    if suspension.executor is not None:
        executor = suspension.executor.executor
        grants.append(SuspendedGrant(EXECUTOR, executor, patient, executor, None, None))
    permits = await in_parts(
        [consent_line.consent for consent_line in await consents_of(session.rpc, patient)],
        lambda consent_id: state.judge(partial(_suspended_permit, consent_id, patient, now_ms)),
    )
    return grants + [permit for permit in permits if permit is not None]


async def review(session: Session, grant: SuspendedGrant, *, is_confirmed: bool) -> Committed:
    """Confirm a suspended grant on its original terms, or end it. A consent's denials stay in force either way.

    Args:
        grant: One of the results of `suspended`.
        is_confirmed: Whether the grant takes effect again.

    Returns:
        The committed transaction.

    Raises:
        Refused: `consent.unknown`, `representation.not_appointed` or `death.no_executor` if the grant is not suspended,
            `representation.too_many`, and as `Session.submit`.
    """
    kinds: dict[str, lost_keys.GrantKind] = {PERMIT: "consent", LINK: "consent", EXECUTOR: "executor"}
    body = lost_keys.ReviewGrant(kinds.get(grant.kind, "representative"), grant.id, is_confirmed)
    operations = [operation("lost_keys.review", body)]
    is_ended_link = grant.kind == LINK and not is_confirmed
    if (
        is_ended_link
        and grant.grantee is not None
        and (await session.identity_of(grant.grantee)).sponsor == session.identity
    ):
        operations.append(operation("guest.dismiss", guests.Dismiss(grant.grantee)))
    return await session.submit(operations, certified=True)


def _suspended_permit(
    consent_id: bytes, reviewer: bytes, now_ms: int, state: StateReader
) -> SuspendedGrant | None:
    stored_consent = consent.CONSENTS.get(state, consent_id)
    if stored_consent is None or not lost_keys.awaits_review(state, stored_consent, reviewer, now_ms):
        return None
    permit = next(provision for provision in stored_consent.provisions if provision.effect == consent.PERMIT)
    grantee = None if permit.actors is None else permit.actors[0]
    is_link = grantee is not None and guests.DOORS.get(state, grantee) is not None
    return SuspendedGrant(
        LINK if is_link else PERMIT,
        consent_id,
        stored_consent.patient,
        grantee,
        stored_consent.granted_ms,
        stored_consent.not_after,
    )
