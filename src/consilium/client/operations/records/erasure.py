"""Request, contest and certify erasures, and place legal holds, as a patient, author or authority."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.client.continuations import chain_from, counterpart
from consilium.client.operations.network.history import accesses_of, events_of, records_of
from consilium.client.operations.network.rules import shared_version
from consilium.client.operations.records.erasure_certificate import (
    CERTIFICATE_VERSION,
    FIRST_VERSION,
    Certificate,
    Recipient,
    encode_certificate,
    recipients_of,
)
from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id, require_at_most
from consilium.contracts.erasure import erasure_types, retention, retention_rules
from consilium.contracts.kernel import keys
from consilium.contracts.people import identity
from consilium.contracts.records import (
    records,
    sharings,
    tombstones,
)
from consilium.contracts.registry import operation
from consilium.contracts.writing.corrections import VERSIONS, VERSIONS_MAX
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX

ERASURE_KINDS: Final = (erasure_types.REQUESTED.name, erasure_types.CARRIED.name, erasure_types.ATTESTED.name)

RULES_VERSION_MIN: Final = 5
CERTIFIED_S: Final = 10.0
"""The time to wait for the next block header, which certifies the previous block."""


async def request(
    session: Session,
    basis: erasure_types.ErasureBasis,
    *,
    patient: bytes | None = None,
    record_ids: Sequence[bytes] | None = None,
    compartment: bytes | None = None,
    epoch: int | None = None,
    identifier: bytes | None = None,
) -> tuple[erasure_types.ErasureVerdict, Committed]:
    """Request the erasure of records, of a compartment, or (if neither is given) of the whole patient.

    The erasure of a record covers all its versions. If they fill several chains on the ledger, each further chain
    gets an erasure of its own, which `contest` and `carry_out` include.

    Args:
        session: The requester's session.
        basis: The legal basis for the erasure.
        patient: The patient, if the requester is not the patient.
        record_ids: The records to erase.
        compartment: The compartment to erase.
        epoch: The last epoch of the compartment to erase. The default is the current one.
        identifier: The erasure's id. The default is a random one.

    Returns:
        The verdict and the committed transaction. The verdict lists anything that legal holds retain, which is not
        an error.

    Raises:
        Refused: `records.unknown_compartment`, and as `Session.submit`.
    """
    way = "erase them in several requests, or erase their compartment"
    require_at_most(record_ids, erasure_types.RECORDS_PER_ERASURE_MAX, "records", way)
    if compartment is not None and epoch is None:
        known = await session.state(records.COMPARTMENTS, compartment)
        if known is None:
            raise Refused("records.unknown_compartment", compartment.hex())
        epoch = known.epoch
    body = erasure_types.RequestErasure(
        erasure=identifier or new_id(),
        patient=patient or session.identity,
        records=None if record_ids is None else list(record_ids),
        compartment=compartment,
        epoch=epoch,
        basis=basis,
    )
    for further, first in (await _further_chains(session, body.erasure, body.patient, body.records)).items():
        if await session.state(erasure_types.ERASURES, further) is None:
            part = msgspec.structs.replace(body, erasure=further, records=[first])
            await session.submit([operation("erasure.request", part)])
    return _verdict(await session.submit([operation("erasure.request", body)], certified=True))


async def _further_chains(
    session: Session, erasure: bytes, patient: bytes, named: Sequence[bytes] | None
) -> dict[bytes, bytes]:
    """Return an erasure id and a record for each chain of the records' versions that contains none of `named`."""
    if not named or not any(await session.states(VERSIONS, [*named, *map(counterpart, named)])):
        return {}
    later = {one.record: one.later for one in await records_of(session.rpc, patient) if one.later}
    found: dict[bytes, bytes] = {}
    for oldest in sorted(later.keys() - set(later.values())):
        versions = chain_from(oldest, later)
        chains = [versions[start : start + VERSIONS_MAX] for start in range(0, len(versions), VERSIONS_MAX)]
        others = [chain[0] for chain in chains if set(named).isdisjoint(chain)]
        if len(others) < len(chains):
            found |= {hashlib.sha256(erasure + one).digest()[: len(erasure)]: one for one in others}
    return found


async def _further_pending(session: Session, erasure: bytes) -> list[bytes]:
    """Return the pending erasures that `request` has added to this one."""
    known = await session.state(erasure_types.ERASURES, erasure)
    further = (
        [] if known is None else list(await _further_chains(session, erasure, known.patient, known.records))
    )
    found = await session.states(erasure_types.ERASURES, further) if further else []
    return [one for one, part in zip(further, found, strict=True) if part and part.outcome == "pending"]


async def contest(session: Session, erasure: bytes) -> Committed:
    """Contest an erasure that an author requested, so that nothing is erased.

    Args:
        erasure: The erasure's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `erasure.unknown`, `erasure.not_pending`, `erasure.not_yours`, and as `Session.submit`.
    """
    for further in await _further_pending(session, erasure):
        await session.submit([operation("erasure.contest", erasure_types.ContestErasure(further))])
    return await session.submit([operation("erasure.contest", erasure_types.ContestErasure(erasure))])


async def carry_out(session: Session, erasure: bytes) -> tuple[erasure_types.ErasureVerdict, Committed]:
    """Carry out the institution's own erasure request after its contest period has passed uncontested.

    Args:
        erasure: The erasure's id.

    Returns:
        The ledger's verdict and the committed transaction.

    Raises:
        Refused: `erasure.not_yours`, `erasure.contestable`, `erasure.too_large`, and as `Session.submit`.
    """
    for further in await _further_pending(session, erasure):
        await session.submit([operation("erasure.carry_out", erasure_types.CarryOutErasure(further))])
    body = erasure_types.CarryOutErasure(erasure)
    return _verdict(await session.submit([operation("erasure.carry_out", body)], certified=True))


async def departed(session: Session, holders: Sequence[bytes]) -> list[bytes]:
    """Return those of an erasure's holders that no longer run a validator, and so may never attest.

    Args:
        holders: The institutions' ids.

    Returns:
        The ids of the institutions that have left the network.
    """
    members = {one["institution"] for one in (await session.rpc.status())["validators"]}
    return [one for one in holders if one.hex() not in members]


async def attest(session: Session, erasure: bytes) -> Committed:
    """Attest that a departed institution has destroyed its copies. A member's node attests automatically.

    Args:
        session: The departed institution's session on any member's node.
        erasure: The erasure's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `erasure.unknown`, `erasure.not_a_holder`, `erasure.attested_already`, `erasure.still_a_member`, and as
            `Session.submit`.
    """
    if not await departed(session, [session.identity]):
        raise Refused("erasure.still_a_member", session.identity.hex())
    body = erasure_types.AttestErasure(erasure)
    return await session.submit([operation("erasure.attest", body)], certified=True)


async def require_unneeded(session: Session, patient: bytes) -> None:
    """Check that the session's institution may destroy its mapping from a pseudonym to a patient.

    It may if the ledger does not know the patient, or if the patient is fully erased and this institution retains
    nothing. Destroying it earlier would lose access to the chart and the account.

    Args:
        patient: The patient's id.

    Raises:
        Refused: `erasure.mapping_needed`.
    """
    if await session.state(identity.IDENTITIES, patient) is None:
        return
    found = await session.state(tombstones.ERASED_PATIENTS, patient)
    stones = found.stones if found is not None else []
    if not any(session.identity not in stone.spared for stone in stones):
        why = (
            "this institution's legal hold retains the records that it wrote"
            if stones
            else "the patient has not been fully erased"
        )
        raise Refused("erasure.mapping_needed", f"{patient.hex()}: {why}")


async def require_linkable(session: Session, patient: bytes) -> None:
    """Check an id that a user has typed, before an application links its data to that patient.

    Args:
        patient: The patient's id.

    Raises:
        Refused: `identity.unknown`, `records.not_a_patient`, `erasure.erased`.
    """
    if (await session.identity_of(patient)).kind != identity.PATIENT:
        raise Refused("records.not_a_patient", patient.hex())
    if await session.state(tombstones.ERASED_PATIENTS, patient) is not None:
        raise Refused("erasure.erased", f"patient {patient.hex()}")


async def hold(
    session: Session,
    patient: bytes,
    basis: retention.HoldBasis,
    *,
    not_after_ms: int,
    compartment: bytes | None = None,
    everything: bool = False,
    identifier: bytes | None = None,
) -> tuple[bytes, Committed]:
    """Place a legal hold on the institution's own records of a patient.

    Args:
        patient: The patient's id.
        basis: The legal basis.
        not_after_ms: When the hold ends, in milliseconds since 1970.
        compartment: The compartment to hold. None means all.
        everything: Whether to hold the records of all authors, which only an authority may do.
        identifier: The hold's id. The default is a random one.

    Returns:
        The hold's id and the committed transaction.

    Raises:
        Refused: `identity.role_missing`, `records.not_a_patient`, `retention.id_taken`, `retention.bad_period`,
            `retention.too_many_holds`, `records.unknown_compartment`, and as `Session.submit`.
    """
    chosen = identifier or new_id()
    body = retention.PlaceHold(chosen, patient, compartment, everything, basis, not_after_ms)
    return chosen, await session.submit([operation("retention.hold", body)])


async def lift(session: Session, held: bytes) -> Committed:
    """Lift a legal hold that the session's institution placed.

    Args:
        held: The hold's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `retention.unknown_hold`, `retention.not_yours`, `retention.lifted_already`, and as
            `Session.submit`.
    """
    return await session.submit([operation("retention.lift", retention.LiftHold(held))])


async def retain(
    session: Session, application: str, basis: retention.HoldBasis, *, period_ms: int
) -> Committed:
    """Declare that the institution keeps an application's data for a period after each erasure of a whole patient.

    The rule replaces the institution's earlier rule for the application. Earlier erasures keep their periods.

    Args:
        application: The application's name.
        basis: The legal basis.
        period_ms: The period, which is at most 30 years. A period of 0 withdraws the rule.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.not_an_institution`, `retention.bad_period`, `retention.too_many_rules`, and as
            `Session.submit`.
    """
    if not 0 <= period_ms <= retention.HOLD_MS_MAX:
        raise Refused("retention.bad_period", f"the period of {period_ms} ms is negative or over 30 years")
    body = retention_rules.DeclareRetention(application, basis, period_ms)
    return await session.submit([operation("retention.declare", body)], certified=True)


async def retain_by_default(
    session: Session, application: str, basis: retention.HoldBasis, *, period_ms: int
) -> bool:
    """Declare a retention rule as `retain` does, unless the institution has one for the application.

    Args:
        application: The application's name.
        basis: The legal basis.
        period_ms: The period.

    Returns:
        Whether this call has declared the rule. It is False before protocol version 5, which has no such rules.

    Raises:
        Refused: as `retain`.
    """
    declared = {(one.holder, one.application) for one in await rules(session)}
    if (session.identity, application) in declared or await shared_version(session) < RULES_VERSION_MIN:
        return False
    await retain(session, application, basis, period_ms=period_ms)
    return True


async def rules(session: Session) -> list[retention_rules.RetentionRule]:
    """Return the retention rules of all institutions.

    Returns:
        The current rules, oldest first.
    """
    found = await session.state(retention_rules.RULES)
    return [] if found is None else found.rules


async def status(session: Session, erasure: bytes) -> erasure_types.Erasure:
    """Return an erasure from certified state.

    Args:
        erasure: The erasure's id.

    Returns:
        The erasure's state entry.

    Raises:
        Refused: `erasure.unknown`.
    """
    known = await session.state(erasure_types.ERASURES, erasure)
    if known is None:
        raise Refused("erasure.unknown", erasure.hex())
    return known


async def erasures_of(session: Session, patient: bytes) -> list[tuple[bytes, erasure_types.Erasure]]:
    """Return a patient's erasure requests with their ids, oldest first.

    Args:
        patient: The patient's id.

    Returns:
        Pairs of an id and its state entry.
    """
    found = []
    async for item in events_of(session.rpc, (erasure_types.REQUESTED.name,), patient):
        told = codec.decode(item.event.data, erasure_types.ErasureAsked, RESULT_BYTES_MAX)
        found.append((told.erasure, await status(session, told.erasure)))
    return found


async def _receipt(session: Session, transaction: bytes) -> bytes:
    """Fetch a transaction's receipt, waiting for the next header if it is not yet certified."""
    try:
        return await session.rpc.verdict_receipt(transaction)
    except Refused as refusal:
        if refusal.code != "receipt.not_certified":
            raise
    await session.rpc.wait(transaction, timeout_s=CERTIFIED_S, certified=True)
    return await session.rpc.verdict_receipt(transaction)


async def certificate(session: Session, erasure: bytes) -> bytes:
    """Build an erasure's certificate with the attestations made so far. Build it again to include later ones.

    Args:
        erasure: The erasure's id.

    Returns:
        The certificate file, for `erasure_certificate.verify_certificate`.

    Raises:
        Refused: `erasure.unknown` or `receipt.not_certified`.
    """
    known = await status(session, erasure)
    order: bytes | None = None
    carried_out: bytes | None = None
    attestations: list[bytes] = []
    async for item in events_of(session.rpc, ERASURE_KINDS, erasure):
        receipt = await _receipt(session, item.event.transaction)
        if item.event.kind == erasure_types.ATTESTED.name:
            attestations.append(receipt)
        elif item.event.kind == erasure_types.REQUESTED.name:
            order = receipt
        elif known.due_ms > known.requested_ms:
            carried_out = receipt
    if order is None:
        raise Refused("erasure.unknown", erasure.hex())
    epochs = await _epochs(session, known)
    has_former = any(key.startswith(keys.SHARING) for key in epochs)
    return encode_certificate(
        Certificate(
            version=CERTIFICATE_VERSION if has_former else FIRST_VERSION,
            erasure=erasure,
            order=order,
            carried_out=carried_out,
            attestations=attestations,
            epochs=[await session.rpc.state_receipt(key) for key in epochs],
            recipients=await _recipients(session, known),
            checksum=bytes(32),
        )
    )


async def _places(session: Session, known: erasure_types.Erasure) -> dict[bytes, int | None]:
    """Map each compartment that an erasure affects to the last epoch whose key it destroys, or None if it destroys no
    key.
    """
    if known.compartment is not None:
        return {known.compartment: known.epoch}
    if known.records is not None:
        found = [await session.state(records.RECORDS, one) for one in known.records]
        return {one.compartment: None for one in found if one is not None}
    opened = await session.state(records.PATIENTS, known.patient)
    places: dict[bytes, int | None] = {}
    for identifier in opened.compartments if opened is not None else []:
        compartment = await session.state(records.COMPARTMENTS, identifier)
        places[identifier] = compartment.epoch if compartment is not None else 0
    return places


async def _epochs(session: Session, known: erasure_types.Erasure) -> list[bytes]:
    """Return the state keys of the epochs whose key shares the erasure destroys, and of their former custodians."""
    if known.carried_out_ms is None:
        return []
    found = []
    for compartment, last in (await _places(session, known)).items():
        for number in map(records.epoch_bytes, range(0 if last is None else last + 1)):
            found.append(records.EPOCHS.key(compartment, number))
            history = await session.state(sharings.SHARINGS, compartment, number)
            if history is not None and history.former:
                found.append(sharings.SHARINGS.key(compartment, number))
    return found


async def _recipients(session: Session, known: erasure_types.Erasure) -> list[Recipient]:
    """Return the readers that were allowed access to the affected compartments before the erasure."""
    places = await _places(session, known)
    until_ms = known.carried_out_ms or known.requested_ms
    lines = [
        Recipient(line.reader, line.institution, 1, line.time_ms, line.transaction)
        for line in await accesses_of(session.rpc, known.patient)
        if line.allow and line.compartment in places and line.time_ms <= until_ms
    ]
    return recipients_of(lines)


def _verdict(committed: Committed) -> tuple[erasure_types.ErasureVerdict, Committed]:
    raw = committed.leaf.results[0]
    return codec.decode(raw, erasure_types.ErasureVerdict, RESULT_BYTES_MAX), committed
