"""Renew the keys of all patients whose secrets an institution held, after a theft of its keys or its departure.

A managed patient gets new wallet keys and new epochs in one transaction. Any other patient gets new epochs for the
compartments whose whole secret the institution held, once a vote allows it. Progress is read from the ledger and from
`renewal_store`, so an interrupted run resumes when it is repeated.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final

from consilium.client.certified_state import CertifiedState
from consilium.client.linking.accounts import as_patient
from consilium.client.operations.charts import guests
from consilium.client.operations.identity import keys
from consilium.client.operations.network import governance
from consilium.client.rpc.exposure import exposed_patients
from consilium.client.session import RefusedByLedger, Session
from consilium.client.wallet import Wallet
from consilium.contracts.network import ballot
from consilium.contracts.people import identity, key_history, representation
from consilium.contracts.records import exposure, records, tombstones
from consilium.database.managed_wallets import ManagedWallets, Passphrase, StoredWallet
from consilium.database.wallet_folder import KEY_DIGITS
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.membership.keys.new_epochs import EpochDealer
from consilium.node.membership.keys.renewal_store import NewKeys, PendingRenewal, RenewalStore, signers
from consilium.runtime.transient_errors import is_transient_error

PATIENTS_AT_ONCE: Final = 16
"""The number of concurrent renewals. Each makes one relayed call to each custodian at a time."""
PATIENTS_LISTED_MAX: Final = 100
LOCK_TIMEOUT_S: Final = 1.0


@dataclass(slots=True)
class Outcome:
    """The result of a key renewal run: the number of patients with each result, and the first failures with their
    reasons.
    """

    counts: Counter[str] = field(default_factory=Counter)
    failures: dict[bytes, str] = field(default_factory=dict)
    managed_elsewhere: list[bytes] = field(default_factory=list)
    """The first accounts that the exposed institution no longer manages, although it has their wallets."""
    proposal: bytes | None = None
    """The proposal that the members must accept before the renewal can finish."""


async def renewal_vote(session: Session, institution: bytes, renewer: bytes) -> ballot.Renewal | bytes:
    """Return the renewer's current authorisation, or the id of an open proposal for it, which this makes if necessary.

    A vote from before the institution's last key replacement concerned an earlier theft, and does not count.
    """

    async def current_authorisation() -> ballot.Renewal | None:
        authorisation = await session.state(ballot.RENEWALS, institution)
        if (
            authorisation is None
            or authorisation.renewer != renewer
            or await session.tip_ms() >= authorisation.expires_ms
        ):
            return None
        return (
            authorisation
            if authorisation.voted_ms >= (await _replaced_ms(session, institution) or 0)
            else None
        )

    if (authorisation := await current_authorisation()) is not None:
        return authorisation
    change = ballot.RenewKeys(institution, renewer)
    proposal_id = await open_proposal(session, change) or (await keys.propose(session, change))[0]
    return await current_authorisation() or proposal_id


async def open_proposal(session: Session, change: ballot.KeyChange) -> bytes | None:
    """Return the id of an open proposal for a change, or None."""
    proposals, time_ms = await governance.proposals(session.rpc), await session.tip_ms()
    matching_proposals = (
        proposal_entry
        for proposal_entry in proposals
        if proposal_entry.value.change == change and proposal_entry.standing(time_ms) == "open"
    )
    return next((proposal_entry.proposal for proposal_entry in matching_proposals), None)


async def renew_patients(
    session: Session,
    wallets: ManagedWallets,
    passphrase: Passphrase,
    *,
    exposed: bytes,
    handover: Iterable[Wallet] = (),
    progress: Callable[[Outcome], None] = lambda outcome: None,
) -> Outcome:
    """Renew the keys of every patient whose secrets an institution held, as far as the members' vote allows.

    Args:
        session: The renewer's session, with its own node's token.
        wallets: The renewer's managed wallets.
        passphrase: Returns the operator's passphrase, for wallets that have one.
        exposed: The renewer itself after a theft, or the departing institution.
        handover: The managed wallets of the departing institution.
        progress: Called with the outcome so far.

    Raises:
        Refused: `keys.not_replaced`, `keys.bad_handover`, `database.*`, `rpc.*` or `governance.*`.
    """
    async with wallets.database.exclusive("key renewal", LOCK_TIMEOUT_S):
        store = await asyncio.to_thread(RenewalStore, wallets.database)
        run = _RenewalRun(
            session, wallets, passphrase, store, await EpochDealer.of(session, exposed), exposed, progress
        )
        await run.each(_in_pages(store.all()), lambda renewal: renewal.patient, run.resume)
        if exposed == session.identity:
            if (since_ms := await _replaced_ms(session, exposed)) is None:
                raise Refused("keys.not_replaced", exposed.hex())
            await run.each(
                _in_pages(wallets.accounts_in_pages()), bytes, partial(run.renew_managed, since_ms)
            )
        vote = await renewal_vote(session, exposed, session.identity)
        if isinstance(vote, bytes):
            run.outcome.proposal = vote
            return run.outcome
        await run.each(_in_pages(handover), lambda wallet: wallet.identity, run.take_over)
        await run.each(
            exposed_patients(session.rpc, exposed, vote.voted_ms), bytes, partial(run.renew_absent, vote)
        )
        return run.outcome


@dataclass(slots=True)
class _RenewalRun:
    """One run of `renew_patients`. The methods for one patient return the name under which it is counted, or None."""

    session: Session
    wallets: ManagedWallets
    passphrase: Passphrase
    store: RenewalStore
    dealer: EpochDealer
    exposed: bytes
    progress: Callable[[Outcome], None]
    outcome: Outcome = field(default_factory=Outcome)

    async def each[T](
        self,
        pages: AsyncIterator[Sequence[T]],
        patient_of: Callable[[T], bytes],
        renew: Callable[[T], Awaitable[str | None]],
    ) -> None:
        """Renew patients concurrently. One patient's failure is recorded and does not stop the others."""

        async def attempt(patient_input: T) -> None:
            try:
                if (outcome_name := await renew(patient_input)) is not None:
                    self.outcome.counts[outcome_name] += 1
                if (
                    outcome_name == "managed_elsewhere"
                    and len(self.outcome.managed_elsewhere) < PATIENTS_LISTED_MAX
                ):
                    self.outcome.managed_elsewhere.append(patient_of(patient_input))
            except Refused as refusal:
                self.outcome.counts["failed"] += patient_of(patient_input) not in self.outcome.failures
                if len(self.outcome.failures) < PATIENTS_LISTED_MAX:
                    self.outcome.failures.setdefault(patient_of(patient_input), str(refusal))

        async for page in pages:
            for start in range(0, len(page), PATIENTS_AT_ONCE):
                await asyncio.gather(*map(attempt, page[start : start + PATIENTS_AT_ONCE]))
                self.progress(self.outcome)
                await self.session.rpc.status()  # If the node has stopped, this ends the run.

    async def renew_managed(self, since_ms: int, patient: bytes) -> str | None:
        """Renew a patient whose wallet the institution held when it replaced its own keys at `since_ms`."""
        if await self.session.state(identity.IDENTITIES, patient) is None:
            return "not_enrolled"
        if await self._manager_of(patient) != self.session.identity:
            return "managed_elsewhere"
        if (await _replaced_ms(self.session, patient) or 0) > since_ms:
            return None
        await asyncio.to_thread(
            self._open, patient
        )  # A wallet that does not open must leave no pending renewal.
        return await self._renew(patient, exposure.accepts_records, is_managed=True)

    async def take_over(self, wallet: Wallet) -> str | None:
        """Take over a patient whose wallet the departing institution has handed over."""
        if await self.session.state(identity.IDENTITIES, wallet.identity) is None:
            return None  # The account was never enrolled, so it has no records.
        manager = await self._manager_of(wallet.identity)
        if manager != self.exposed:
            return None if manager == self.session.identity else "managed_elsewhere"
        return await self._renew(
            wallet.identity, exposure.accepts_records, is_managed=True, received_wallet=wallet.encoded()
        )

    async def renew_absent(self, authorisation: ballot.Renewal, patient: bytes) -> str | None:
        """Start new epochs, without the patient's wallet, for the compartments whose whole secret the exposed
        institution held.
        """
        is_own = self.exposed == self.session.identity == await self._manager_of(patient)
        if is_own and await asyncio.to_thread(self.wallets.of_account, patient) is not None:
            renewed_ms, since_ms = [
                await _replaced_ms(self.session, identity_id) or 0 for identity_id in (patient, self.exposed)
            ]
            if renewed_ms > since_ms:
                return None
        return await self._renew(
            patient,
            lambda state, compartment, _: exposure.is_exposed(
                state, compartment, self.exposed, authorisation.voted_ms
            ),
        )

    async def resume(self, renewal: PendingRenewal) -> str | None:
        """Finish an interrupted renewal. If the ledger has made it obsolete, the later steps prepare another."""
        try:
            return await self._finish(renewal)
        except RefusedByLedger as refusal:
            if _may_still_succeed(refusal):
                raise
            return None

    async def _renew(
        self,
        patient: bytes,
        is_due: Callable[[StateReader, bytes, records.Compartment], bool],
        *,
        is_managed: bool = False,
        received_wallet: bytes | None = None,
    ) -> str | None:
        def due_compartments(state: StateReader) -> dict[bytes, bool] | None:
            if tombstones.patient_erased(state, patient):
                return None
            patient_state = records.PATIENTS.get(state, patient)
            compartments_by_id = {
                compartment_id: records.COMPARTMENTS.get(state, compartment_id)
                for compartment_id in (patient_state.compartments if patient_state else [])
            }
            return {
                compartment_id: compartment.general
                for compartment_id, compartment in compartments_by_id.items()
                if compartment and is_due(state, compartment_id, compartment)
            }

        compartments = await CertifiedState(self.session.rpc).judge(due_compartments)
        if compartments is None or not (compartments or is_managed):
            return None
        new_epochs = [
            await self.dealer.generate(compartment_id, general=is_general)
            for compartment_id, is_general in compartments.items()
        ]
        new_keys = (
            NewKeys.generate([new_epoch.secret for new_epoch in new_epochs], received_wallet)
            if is_managed
            else None
        )
        epochs, shares = (
            [new_epoch.public for new_epoch in new_epochs],
            [new_epoch.shares for new_epoch in new_epochs],
        )
        renewal = PendingRenewal(patient, self.exposed, epochs, shares, new_keys)
        if not await asyncio.to_thread(self.store.add, renewal):
            raise Refused("keys.unfinished", "an earlier renewal of this patient is still pending")
        return await self._finish(renewal)

    async def _finish(self, renewal: PendingRenewal) -> str:
        if not await self._is_committed(renewal):
            try:
                await self._submit(renewal)
            except RefusedByLedger as refusal:
                if not await self._is_committed(
                    renewal
                ):  # An interrupted run's transaction may have come first.
                    if not _may_still_succeed(refusal):
                        await asyncio.to_thread(self.store.remove, renewal.patient)
                    raise
        if renewal.keys is not None:
            await asyncio.to_thread(self._install, renewal.patient, renewal.keys)
        await self.dealer.deliver(renewal)
        if renewal.keys is not None:
            await self._end_share_links(renewal.patient)
        await asyncio.to_thread(self.store.remove, renewal.patient)
        if renewal.keys is None:
            return "new_epochs"
        return "new_keys" if renewal.keys.received is None else "taken_over"

    async def _end_share_links(self, patient: bytes) -> None:
        """End a managed patient's share links, because the old wallet can recover them, and they open new records."""
        patient_session = as_patient(self.session, await asyncio.to_thread(self._open, patient))
        for link in await guests.links(patient_session):
            if link.standing == "active":
                await guests.dismiss(patient_session, link.guest)

    async def _is_committed(self, renewal: PendingRenewal) -> bool:
        if renewal.keys is not None:
            return (
                await self.session.state(identity.KEYS, SigningKey(renewal.keys.signing_seed).public)
                is not None
            )
        first_epoch = renewal.epochs[0]
        stored_epoch = await self.session.state(
            records.EPOCHS, first_epoch.epoch.compartment, records.epoch_bytes(first_epoch.number)
        )
        return stored_epoch is not None and stored_epoch.point == first_epoch.epoch.commitments[0]

    async def _submit(self, renewal: PendingRenewal) -> None:
        if renewal.keys is None:
            await keys.begin_epochs(self.session, renewal.institution, renewal.patient, renewal.epochs)
            return
        received_wallet = renewal.keys.received
        old_wallet = (
            await asyncio.to_thread(self._open, renewal.patient)
            if received_wallet is None
            else Wallet.decoded(received_wallet)
        )
        patient_identity = await self.session.state(identity.IDENTITIES, renewal.patient)
        signer = next(
            (
                wallet
                for wallet in signers(old_wallet)
                if patient_identity and wallet.signing.public in patient_identity.keys
            ),
            old_wallet,
        )
        await keys.replace_patient(self.session, signer, renewal.keys.added_to(old_wallet), renewal.epochs)

    def _open(self, patient: bytes) -> Wallet:
        if (stored_wallet := self.wallets.of_account(patient)) is None:
            raise Refused("wallet.missing", f"this institution has no wallet for account {patient.hex()}")
        return self.wallets.open(stored_wallet, self.passphrase)

    def _install(self, patient: bytes, new_keys: NewKeys) -> None:
        """Store a managed wallet's new keys. This is idempotent."""
        if new_keys.received is None:
            old_wallet = self._open(patient)
            self.wallets.save_change(patient, old_wallet, new_keys.added_to(old_wallet), self.passphrase)
            return
        # The predecessor's record numbers may denote other people here, so a received wallet matches no identifier.
        stored_wallet = self.wallets.of_account(patient)
        digits = secrets.token_hex(KEY_DIGITS) if stored_wallet is None else stored_wallet.digits
        self.wallets.put(StoredWallet.of(new_keys.added_to(Wallet.decoded(new_keys.received)), digits))

    async def _manager_of(self, patient: bytes) -> bytes | None:
        state = CertifiedState(self.session.rpc)
        return (await state.judge(lambda reader: representation.account_of(reader, patient))).manager


async def _replaced_ms(session: Session, identity_id: bytes) -> int | None:
    return await CertifiedState(session.rpc).judge(lambda state: key_history.replaced_ms(state, identity_id))


async def _in_pages[T](items: Iterable[T]) -> AsyncIterator[Sequence[T]]:
    """Read a blocking iterable in a thread, PATIENTS_AT_ONCE items at a time."""
    iterator = iter(items)
    while page := await asyncio.to_thread(lambda: list(islice(iterator, PATIENTS_AT_ONCE))):
        yield page


def _may_still_succeed(rejection: Refused) -> bool:
    """Return whether an interrupted run's transaction could still commit, so that its keys must be kept.

    The members may still vote for an authorisation that is missing now. Unlike an import, a stored renewal cannot move
    to a later epoch.
    """
    if rejection.code == "records.epoch_ended":
        return False
    return is_transient_error(rejection) or rejection.code == "keys.not_authorised"
