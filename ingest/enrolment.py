"""Opening a patient's account as an import needs it: enrolled, with custodians who get the envelopes and their shares.

`consilium records import` and programs (`ingest.importer`) both come this way.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel import settings
from consilium.contracts.records import records
from consilium.ledger.errors import Refused


async def admit(
    session: Session, patient: Wallet, others: Mapping[bytes, RpcClient]
) -> dict[bytes, RpcClient]:
    """Enrol a patient who is new, as the session's institution. Returns those of the `others`, further custodians by
    institution, to whom `records.open_compartments` gives shares.

    Raises Refused as `require_custody` for a patient who has compartments, and as `records.enrol`.
    """
    if await session.state(records.PATIENTS, patient.identity) is not None:
        await require_custody(session, patient.identity)
        return dict(others)
    await recording.enrol(session, "patient", patient)
    settled = await session.state(settings.SETTINGS) or settings.DEFAULTS
    # One more than it takes, so that one may be missing: each further one is one more that could be asked.
    return dict(list(others.items())[: settled.sensitive_threshold_min])


async def require_custody(session: Session, patient: bytes) -> None:
    """The envelopes must come to the custodians: from here where this is one, or where a validator's node fetches them
    from this institution's. Raises Refused `records.other_custodian`."""
    _, _, epoch = await recording.general_compartment(session, patient)
    validators = {str(one["institution"]) for one in (await session.rpc.status())["validators"]}
    if session.identity not in epoch.custodians and session.identity.hex() not in validators:
        named = ", ".join(custodian.hex() for custodian in epoch.custodians)
        raise Refused("records.other_custodian", f"the custodian of patient {patient.hex()} is {named}")


async def unserved(session: Session, imported: Imported, others: Collection[bytes]) -> tuple[bytes, ...]:
    """The custodians of what was imported that have no share yet, where too few were at hand for all of it to open."""
    served = {session.identity, *others}
    lacking: dict[bytes, None] = {}
    for compartment in dict.fromkeys(imported.compartments):
        _, epoch = await recording.current_epoch(session, compartment)
        if sum(custodian in served for custodian in epoch.custodians) < len(epoch.commitments):
            lacking.update((custodian, None) for custodian in epoch.custodians if custodian not in served)
    return tuple(lacking)
