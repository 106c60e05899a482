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

LEVEL_POLL: Final = Retry(first_s=0.05, max_s=0.5, within_s=30.0)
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
        least: int,
    ) -> None:
        self._session, self._clients, self._members = session, clients, members
        self._factor, self._sensitive_threshold_min = factor, least

    @classmethod
    async def of(cls, session: Session, exposed: bytes) -> EpochDealer:
        """Read the current membership. The exposed institution stays a custodian only if it is the session's own."""
        clients = {**await institutions.discover(session.rpc), session.identity: session.rpc}
        candidates = [one for one in clients if one != exposed or one == session.identity]
        time_ms, state = await session.tip_ms(), CertifiedState(session.rpc)
        members = await state.judge(lambda known: replication.members(known, candidates))
        factor = await state.judge(lambda known: replication.factor(known, time_ms))
        least = (await state.judge(settings.current)).sensitive_threshold_min
        return cls(session, clients, members, factor, least)

    async def generate(self, compartment: bytes, *, general: bool) -> NewEpoch:
        """Generate a compartment's next epoch. It keeps its custodians and its threshold if they are good enough."""
        number, current = await current_epoch(self._session, compartment)
        staying = [one for one in current.custodians if one in self._members]
        own = [self._session.identity] if self._session.identity in self._members else []
        custodians, threshold = replication.choose(
            self._members,
            staying if staying == current.custodians else [*own, *staying],
            general=general and current.threshold <= replication.THRESHOLD_MIN,
            factor=self._factor,
            sensitive_threshold_min=max(self._sensitive_threshold_min, current.threshold),
        )
        if len(staying) >= len(custodians) and len(staying) >= current.threshold >= threshold:
            custodians, threshold = tuple(staying), current.threshold
        if not custodians:
            raise Refused("records.too_few_custodians", "no member can be a custodian")
        secret = make_compartment(threshold, len(custodians))
        key = CompartmentKey(self._session.chain_id, compartment, number + 1, secret.commitments)
        recipients = tuple([(await self._session.identity_of(one)).encryption_key for one in custodians])
        public = NextEpoch(
            number + 1, records.BeginEpoch(compartment, list(secret.commitments), list(custodians))
        )
        kept = KeptCompartment(compartment, number + 1, secret)
        return NewEpoch(public, kept, encrypt_key_shares(secret, key, recipients))

    async def deliver(self, renewal: PendingRenewal) -> None:
        """Deliver the shares of epochs that have begun. The nodes repair those of a custodian that does not respond.

        Raises:
            Refused: if too few custodians responded to decrypt records, or a custodian's error.
        """
        due = await self._undelivered(renewal)
        height = (await self._session.rpc.status())["certified_height"]

        async def hand(whom: bytes, custodian: RpcClient) -> None:
            await LEVEL_POLL.poll(custodian.status, lambda status: status["certified_height"] >= height)
            try:
                await deposit(custodian, _shares_of(whom, due))
            except Refused as refusal:
                if refusal.code not in ("sealing.bad_share", "custodian.not_ours"):
                    raise
                await deposit(custodian, _shares_of(whom, await self._undelivered(renewal)))

        def is_enough(served: Collection[bytes]) -> bool:
            return all(sum(one in served for one in new.custodians) >= len(new.commitments) for new, _ in due)

        to = {one: self._clients[one] for new, _ in due for one in new.custodians if one in self._clients}
        if not is_enough(to):
            raise Refused("rpc.unreachable", "too few of the new custodians are still members")
        await send_to_all(to, hand, is_enough)

    async def _undelivered(
        self, renewal: PendingRenewal
    ) -> list[tuple[records.BeginEpoch, tuple[bytes, ...]]]:
        """Return the epochs with their shares, except those that the nodes have re-shared in the meantime."""
        due = []
        for new, shares in zip(renewal.epochs, renewal.shares, strict=True):
            known = await self._session.state(
                records.EPOCHS, new.epoch.compartment, records.epoch_bytes(new.number)
            )
            if known is not None and known.commitments == new.epoch.commitments:
                due.append((new.epoch, shares))
        return due


def _shares_of(custodian: bytes, due: Sequence[tuple[records.BeginEpoch, tuple[bytes, ...]]]) -> list[bytes]:
    return [shares[new.custodians.index(custodian)] for new, shares in due if custodian in new.custodians]
