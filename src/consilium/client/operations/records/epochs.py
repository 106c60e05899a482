"""Rotate a compartment's key by starting a new epoch, after a compromise, an erasure or a change of custodians.

Existing records stay encrypted to their epoch's key, and that epoch's custodians continue to release them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from consilium.client.crypto.sharing import make_compartment
from consilium.client.custody import institutions
from consilium.client.operations.records.records import current_epoch, deliver_begun, deliver_shares
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session
from consilium.client.wallet import KeptCompartment, Wallet
from consilium.contracts.records import records, tombstones
from consilium.ledger.errors import Refused

_NO_CUSTODIANS: Mapping[bytes, RpcClient] = {}


async def begin_epoch(
    session: Session,
    patient: Wallet,
    compartment: bytes,
    save: Callable[[Wallet], None],
    *,
    custodians: Sequence[bytes] | None = None,
    threshold: int | None = None,
    to: Mapping[bytes, RpcClient] = _NO_CUSTODIANS,
    resume: bool = False,
) -> tuple[Wallet, Committed]:
    """Start a compartment's next epoch with a new secret, as the patient.

    Args:
        session: The patient's session.
        patient: The patient's wallet.
        compartment: The compartment's id.
        save: Stores the wallet with the new secret durably. It is called before the public key is published.
        custodians: The new custodians. None keeps the current ones.
        threshold: The new threshold. None keeps the current one.
        to: The custodians that receive their shares immediately. Use `deliver_shares` for the others.
        resume: Whether to use a secret that an interrupted attempt has saved for this epoch.

    Returns:
        The wallet with the new secret, and the committed transaction.

    Raises:
        Refused: `erasure.erased`, `records.not_yours`, `records.patients_own_key`, `records.too_many_epochs`,
            `records.unknown_compartment`, `records.last_epoch`, `records.key_unchanged`, and as `Session.submit`.
    """
    epoch_number, epoch = await current_epoch(session, compartment)
    new_custodians = list(custodians) if custodians is not None else list(epoch.custodians)
    new_threshold = threshold or min(epoch.threshold, len(new_custodians))
    # An interrupted attempt may still publish the secret that it has saved.
    secret = patient.compartment_secret(compartment, epoch_number + 1) if resume else None
    if secret is None or (len(secret.commitments), secret.custodians) != (new_threshold, len(new_custodians)):
        secret = make_compartment(new_threshold, len(new_custodians))
    wallet = patient.keeping(KeptCompartment(compartment, epoch_number + 1, secret))
    await asyncio.to_thread(save, wallet)
    body = records.BeginEpoch(compartment, list(secret.commitments), new_custodians)
    committed = await session.act("records.begin_epoch", body, certified=True)
    await deliver_begun(session, wallet, committed, to)
    return wallet, committed


async def erased_keys(session: Session, patient: bytes) -> dict[bytes, bool]:
    """Find a patient's erased categories. A category accepts no record until it has a new key.

    Args:
        patient: The patient's id.

    Returns:
        Whether each erased compartment still lacks a new key. The result is empty if the whole patient is erased.
    """
    chart = await session.state(records.PATIENTS, patient)
    if chart is None:
        return {}
    erasures = await session.states(tombstones.ERASED_COMPARTMENTS, chart.compartments)
    if not any(erasures) or await session.state(tombstones.ERASED_PATIENTS, patient) is not None:
        return {}
    return {
        compartment_id: (await current_epoch(session, compartment_id))[0]
        <= max(tombstone.epoch for tombstone in erasure.stones)
        for compartment_id, erasure in zip(chart.compartments, erasures, strict=True)
        if erasure is not None
    }


async def renew_erased(
    session: Session,
    patient: Wallet,
    save: Callable[[Wallet], None],
    *,
    to: Mapping[bytes, RpcClient] = _NO_CUSTODIANS,
) -> Wallet:
    """Start the next epoch of each category whose key is erased, as the patient. Calling it again resumes.

    Args:
        session: The patient's session.
        patient: The patient's wallet.
        save: Stores the wallet with a new secret durably. It is called before the public key is published.
        to: The custodians' clients, in addition to the network's current members.

    Returns:
        The wallet with the new secrets.

    Raises:
        Refused: as `begin_epoch`.
    """
    lacks_key_by_compartment = await erased_keys(session, session.identity)
    if not lacks_key_by_compartment:
        return patient
    custodians = {**await institutions.discover(session.rpc), **to}
    for compartment_id, lacks_key in lacks_key_by_compartment.items():
        if lacks_key:
            patient, _ = await begin_epoch(session, patient, compartment_id, save, to=custodians, resume=True)
    if not any(lacks_key_by_compartment.values()):
        # An earlier call may have stopped between publishing a key and delivering its shares. An outage must not
        # hold up the other categories, and the next call tries again.
        with suppress(Refused):
            await deliver_shares(session, patient, custodians)
    return patient
