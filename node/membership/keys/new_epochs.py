"""Generate the next epochs of a patient's compartments, and deliver their key shares."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.client.certified_state import CertifiedState
from consilium.client.crypto.sharing import CompartmentKey, encrypt_key_shares, make_compartment
from consilium.client.custody import institutions
from consilium.client.custody.fanout import deposit, send_to_all
from consilium.client.operations.records.records import current_epoch
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import KeptCompartment
from consilium.contracts.kernel import settings
from consilium.contracts.network import replication
from consilium.contracts.network.renewal import NextEpoch
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.renewal_store import PendingRenewal
from consilium.runtime.retry import Retry

CATCH_UP_POLL: Final = Retry(first_s=0.05, max_s=0.5, within_s=30.0)
"""The wait for a custodian's node to certify the new epochs."""


class NewEpoch(NamedTuple):
    """A compartment's next epoch, with its secret and its encrypted shares in the order of the custodians."""

    public: NextEpoch
    secret: KeptCompartment
    shares: tuple[bytes, ...]


class EpochDealer:
    """Chooses custodians for new epochs among `members`, and reaches them through `clients`."""

    def __init__(
        self,
        session: Session,
        clients: Mapping[bytes, RpcClient],
        members: list[bytes],
        factor: int,
        sensitive_threshold_min: int,
    ) -> None:
        self._session, self._clients, self._members = session, clients, members
        self._factor, self._sensitive_threshold_min = factor, sensitive_threshold_min

    @classmethod
    async def of(cls, session: Session, exposed_institution: bytes) -> EpochDealer:
        """Create a dealer from the current membership.

        The institution whose keys are being replaced (`exposed_institution`) remains eligible as a custodian only if it
        is the session's own.
        """
        clients = {**await institutions.discover(session.rpc), session.identity: session.rpc}
        eligible_institutions = [
            institution
            for institution in clients
            if institution != exposed_institution or institution == session.identity
        ]
        time_ms, state = await session.tip_ms(), CertifiedState(session.rpc)
        members = await state.judge(lambda reader: replication.members(reader, eligible_institutions))
        factor = await state.judge(lambda reader: replication.factor(reader, time_ms))
        sensitive_threshold_min = (await state.judge(settings.current)).sensitive_threshold_min
        return cls(session, clients, members, factor, sensitive_threshold_min)

    async def generate(self, compartment: bytes, *, general: bool) -> NewEpoch:
        """Generate a compartment's next epoch. It keeps the remaining custodians and the threshold if they meet the
        network's replication settings.
        """
        epoch_number, latest_epoch = await current_epoch(self._session, compartment)
        staying_custodians = [
            custodian for custodian in latest_epoch.custodians if custodian in self._members
        ]
        own_institution = [self._session.identity] if self._session.identity in self._members else []
        custodians, threshold = replication.choose(
            self._members,
            staying_custodians
            if staying_custodians == latest_epoch.custodians
            else [*own_institution, *staying_custodians],
            general=general and latest_epoch.threshold <= replication.THRESHOLD_MIN,
            factor=self._factor,
            sensitive_threshold_min=max(self._sensitive_threshold_min, latest_epoch.threshold),
        )
        if (
            len(staying_custodians) >= len(custodians)
            and len(staying_custodians) >= latest_epoch.threshold >= threshold
        ):
            custodians, threshold = tuple(staying_custodians), latest_epoch.threshold
        if not custodians:
            raise Refused("records.too_few_custodians", "no member can be a custodian")
        secret = make_compartment(threshold, len(custodians))
        key = CompartmentKey(self._session.chain_id, compartment, epoch_number + 1, secret.commitments)
        recipients = tuple(
            [(await self._session.identity_of(custodian)).encryption_key for custodian in custodians]
        )
        next_epoch = NextEpoch(
            epoch_number + 1, records.BeginEpoch(compartment, list(secret.commitments), list(custodians))
        )
        compartment_secret = KeptCompartment(compartment, epoch_number + 1, secret)
        return NewEpoch(next_epoch, compartment_secret, encrypt_key_shares(secret, key, recipients))

    async def deliver(self, renewal: PendingRenewal) -> None:
        """Deliver the shares of epochs that have begun. The nodes repair those of a custodian that does not respond.

        Raises:
            Refused: if too few custodians responded to decrypt records, or a custodian's error.
        """
        undelivered_epochs = await self._undelivered(renewal)
        height = (await self._session.rpc.status())["certified_height"]

        async def send_shares(custodian_id: bytes, client: RpcClient) -> None:
            await CATCH_UP_POLL.poll(client.status, lambda status: status["certified_height"] >= height)
            try:
                await deposit(client, _shares_of(custodian_id, undelivered_epochs))
            except Refused as refusal:
                if refusal.code not in ("sealing.bad_share", "custodian.not_ours"):
                    raise
                await deposit(client, _shares_of(custodian_id, await self._undelivered(renewal)))

        def is_enough(served_custodians: Collection[bytes]) -> bool:
            return all(
                sum(custodian_id in served_custodians for custodian_id in epoch.custodians)
                >= len(epoch.commitments)
                for epoch, _ in undelivered_epochs
            )

        clients_by_custodian = {
            custodian_id: self._clients[custodian_id]
            for epoch, _ in undelivered_epochs
            for custodian_id in epoch.custodians
            if custodian_id in self._clients
        }
        if not is_enough(clients_by_custodian):
            raise Refused("rpc.unreachable", "too few of the new custodians are still members")
        await send_to_all(clients_by_custodian, send_shares, is_enough)

    async def _undelivered(
        self, renewal: PendingRenewal
    ) -> list[tuple[records.BeginEpoch, tuple[bytes, ...]]]:
        """Return the epochs with their shares, except those that the nodes have re-shared in the meantime."""
        undelivered_epochs = []
        for next_epoch, shares in zip(renewal.epochs, renewal.shares, strict=True):
            stored_epoch = await self._session.state(
                records.EPOCHS, next_epoch.epoch.compartment, records.epoch_bytes(next_epoch.number)
            )
            if stored_epoch is not None and stored_epoch.commitments == next_epoch.epoch.commitments:
                undelivered_epochs.append((next_epoch.epoch, shares))
        return undelivered_epochs


def _shares_of(
    custodian: bytes, undelivered_epochs: Sequence[tuple[records.BeginEpoch, tuple[bytes, ...]]]
) -> list[bytes]:
    return [
        shares[epoch.custodians.index(custodian)]
        for epoch, shares in undelivered_epochs
        if custodian in epoch.custodians
    ]
