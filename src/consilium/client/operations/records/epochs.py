"""Rotate a compartment's key by starting a new epoch, after a compromise or a change of custodians.

Existing records stay encrypted to their epoch's key, and that epoch's custodians continue to release them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from consilium.client.crypto.sharing import make_compartment
from consilium.client.operations.records.records import current_epoch, deliver_begun
from consilium.client.rpc import Committed, RpcClient
from consilium.client.session import Session
from consilium.client.wallet import KeptCompartment, Wallet
from consilium.contracts.records import records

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

    Returns:
        The wallet with the new secret, and the committed transaction.

    Raises:
        Refused: `erasure.erased`, `records.not_yours`, `records.patients_own_key`, `records.too_many_epochs`,
            `records.unknown_compartment`, `records.last_epoch`, `records.key_unchanged`, and as `Session.submit`.
    """
    epoch_number, epoch = await current_epoch(session, compartment)
    new_custodians = list(custodians) if custodians is not None else list(epoch.custodians)
    secret = make_compartment(threshold or min(epoch.threshold, len(new_custodians)), len(new_custodians))
    wallet = patient.keeping(KeptCompartment(compartment, epoch_number + 1, secret))
    await asyncio.to_thread(save, wallet)
    body = records.BeginEpoch(compartment, list(secret.commitments), new_custodians)
    committed = await session.act("records.begin_epoch", body, certified=True)
    await deliver_begun(session, wallet, committed, to)
    return wallet, committed
