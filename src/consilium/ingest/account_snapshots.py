"""Read the ledger's entries that a queued run needs into a snapshot (`client.rpc.snapshots`).

A key that is missing here costs another request, but changes no result.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from consilium.client.rpc.snapshots import take_snapshot
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.settings import SETTINGS
from consilium.contracts.kernel.switches import SWITCHES
from consilium.contracts.network.ballot import REPLICATION
from consilium.contracts.people.departures import DEPARTURES
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.people.protection import OPT_INS
from consilium.contracts.people.representation import ACCOUNTS
from consilium.contracts.people.vital_status import STATUSES
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import ERASED_COMPARTMENTS
from consilium.contracts.writing.reasons import TIES


async def take_account_snapshot(
    session: Session,
    patient: bytes,
    wallet: Wallet | None,
    custodians: Iterable[bytes],
    *,
    checks_account: bool,
) -> None:
    """Read what it takes to encrypt records for a patient. With `checks_account`, also read what it takes to check the
    institution's basis and the account's set-up. Raises Refused `rpc.*`.
    """
    institution, members = session.identity, (session.identity, *custodians)
    epochs = {} if wallet is None else {secret.compartment: secret.epoch for secret in wallet.compartments}
    keys = [SWITCHES.key(), ACCOUNTS.key(patient), *map(IDENTITIES.key, members)]
    if checks_account:
        keys += [slot.key(patient) for slot in (IDENTITIES, records.PATIENTS, STATUSES)]
        keys += [OPT_INS.key(institution), STATUSES.key(institution), TIES.key(patient, institution)]
        keys += [SETTINGS.key(), REPLICATION.key(), *map(DEPARTURES.key, members)]
    await take_snapshot(session.rpc, [*keys, *_compartment_keys(epochs, checks_account)])
    if not epochs and (chart := await session.state(records.PATIENTS, patient)) is not None:
        # Few compartments ever leave their first epoch.
        await session.rpc.states(_compartment_keys(dict.fromkeys(chart.compartments, 0), checks_account))


def _compartment_keys(epochs: Mapping[bytes, int], includes_erasures: bool) -> list[bytes]:
    return [
        *map(records.COMPARTMENTS.key, epochs),
        *(
            records.EPOCHS.key(compartment, records.epoch_bytes(epoch))
            for compartment, epoch in epochs.items()
        ),
        *map(ERASED_COMPARTMENTS.key, epochs if includes_erasures else ()),
    ]
