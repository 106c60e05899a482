"""Enrol a patient for an import, and check that the custodians can receive envelopes and key shares.

Both `ingest.intake` and `ingest.importer` use this module.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping

from consilium.client.custody import placement
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel import settings
from consilium.contracts.records import records
from consilium.ledger.errors import Refused


async def admit(
    session: Session,
    patient_wallet: Wallet,
    other_custodians: Mapping[bytes, RpcClient],
    before_enrolment: Callable[[], Awaitable[object]] | None = None,
) -> dict[bytes, RpcClient]:
    """Enrol a new patient as the session's institution. `before_enrolment` is awaited only if the patient is new.

    Returns:
        The custodians from `other_custodians` to which `records.open_compartments` should give key shares.

    Raises:
        Refused: As `require_custody` for an existing patient, and as `records.enrol`.
    """
    if await session.state(records.PATIENTS, patient_wallet.identity) is not None:
        await require_custody(session, patient_wallet.identity)
        return dict(other_custodians)
    if before_enrolment is not None:
        await before_enrolment()
    await recording.enrol(session, "patient", patient_wallet)
    network_settings = await session.state(settings.SETTINGS) or settings.DEFAULTS
    # Use one custodian more than the threshold, to tolerate one outage. Each extra custodian adds exposure.
    return dict(list(other_custodians.items())[: network_settings.sensitive_threshold_min])


async def require_custody(session: Session, patient: bytes) -> None:
    """Check that envelopes can reach the patient's custodians: this institution must be a custodian or run a
    validator.

    Raises:
        Refused: `records.other_custodian`.
    """
    _, _, epoch = await recording.general_compartment(session, patient)
    if session.identity in epoch.custodians:
        return
    validators = {str(validator["institution"]) for validator in (await session.rpc.status())["validators"]}
    if session.identity.hex() not in validators:
        custodians_text = ", ".join(custodian.hex() for custodian in epoch.custodians)
        raise Refused(
            "records.other_custodian", f"the custodian of patient {patient.hex()} is {custodians_text}"
        )


async def unserved(
    session: Session, import_result: Imported, other_custodians: Collection[bytes]
) -> tuple[bytes, ...]:
    """Return the custodians without a key share, for imported compartments that cannot yet reach their threshold.

    On a replicated network there are none, because `open_compartments` also delivers to unnamed custodians.
    """
    if (await placement.membership(session)).is_replicated:
        return ()
    delivered_to = {session.identity, *other_custodians}
    lacking_custodians: dict[bytes, None] = {}
    for compartment_id in dict.fromkeys(import_result.compartments):
        _, epoch = await recording.current_epoch(session, compartment_id)
        if sum(custodian in delivered_to for custodian in epoch.custodians) < len(epoch.commitments):
            lacking_custodians.update(
                (custodian, None) for custodian in epoch.custodians if custodian not in delivered_to
            )
    return tuple(lacking_custodians)
