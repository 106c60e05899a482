"""Attest and end the treatments that follow from daily work, and remember when the patient has ended one.

For example, Sonja ends North's treatment at Harbour. Neither her stay at North nor an open referral attests another,
because both began earlier. Her next admission does.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Final, NamedTuple

import sqlalchemy as sa
from msgspec.structs import replace
from nacl.utils import random

from consilium.client.certified_state import CertifiedState
from consilium.client.discovery.calls import Members
from consilium.client.discovery.messages import Witness
from consilium.client.session import Session
from consilium.contracts.access import treatment
from consilium.contracts.access.treatment import EndTreatment, Relationship
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.database import Database, DatabaseTransaction
from consilium.database.exchange import matches, work
from consilium.database.exchange.schema import TREATMENTS
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

TREATMENT_MS: Final = treatment.RELATIONSHIP_MS_MAX - DAY_MS
"""The length of one attestation. It is below the ledger's limit, because clocks differ."""
RENEW_BEFORE_MS: Final = 7 * DAY_MS
REMEMBERED_MAX: Final = 16
_NONCE_BYTES: Final = ID_BYTES // 2


class Treatments(NamedTuple):
    """An institution's active treatments on one account, by id. Only care that began after `ended_ms` counts."""

    active: dict[bytes, Relationship]
    ended_ms: int

    @property
    def until_ms(self) -> int:
        """When the last treatment that covers all staff ends, or 0."""
        return max(
            (entry.not_after for entry in self.active.values() if entry.practitioners is None), default=0
        )


class AutomaticTreatments:
    """The treatments that rest on one `basis`, such as a referral. Methods raise Refused."""

    def __init__(self, institution: Session, database: Database, *basis: bytes | str) -> None:
        self._institution = institution
        self._database = database
        self._basis = basis

    async def of(self, account: bytes) -> Treatments:
        """Return the treatments of every basis, and remember them, because the caller relies on them."""
        own_id, now_ms = self._institution.identity, self._institution.clock_ms

        known_ids = await self._database.query(self._load, account)

        def read(state: StateReader) -> Treatments:
            known = filter(None, [treatment.RELATIONSHIPS.get(state, key) for key in known_ids])
            current = treatment.relationships_between(state, account, own_id)
            return Treatments(
                {key: entry for key, entry in current if now_ms < entry.not_after},
                max((entry.ended_ms or 0 for entry in known), default=0),
            )

        treatments = await CertifiedState(self._institution.rpc).judge(read)
        if new_ids := [key for key in treatments.active if key not in known_ids]:
            await self._remember(account, lambda stored: [*stored, *new_ids])
        return treatments

    def new_id(self) -> bytes:
        """Return a random id by which only this institution can recognise a treatment of this basis."""
        return self._id_with(random(_NONCE_BYTES))

    def own_among(self, treatment_ids: Iterable[bytes]) -> list[bytes]:
        """Return the ids that `new_id` has made."""
        return [key for key in treatment_ids if key == self._id_with(key[:_NONCE_BYTES])]

    async def attest(self, members: Members, witnesses: Iterable[bytes], request: Witness) -> None:
        """Submit a treatment with the first of the witnesses that answers. A refusal to witness it is final."""
        account = request.treatment.patient
        # An attempt that has timed out can still commit, so its id keeps this one from adding a second treatment.
        own_ids = self.own_among(await self._database.query(self._load, account))
        entries = await self._institution.states(treatment.RELATIONSHIPS, own_ids)
        unseen_ids = [key for key, entry in zip(own_ids, entries, strict=True) if entry is None]
        body = replace(request.treatment, relationship=next(iter(unseen_ids), request.treatment.relationship))
        signed = await members.witnessed(witnesses, replace(request, treatment=body))
        if not unseen_ids:
            await self._remember(account, lambda stored: [*stored, body.relationship])
        try:
            await self._institution.act("treatment.attest", signed, certified=True)
        except Refused as refusal:
            if refusal.code != "treatment.id_taken" or not unseen_ids:
                raise

    async def end(self, account: bytes, treatment_ids: Collection[bytes]) -> None:
        """End treatments in such a way that the ending does not look like the patient's."""

        def without_ended(stored_ids: list[bytes]) -> list[bytes]:
            return [key for key in stored_ids if key not in treatment_ids]

        if not treatment_ids:
            return
        await self._remember(account, without_ended)
        for treatment_id in treatment_ids:
            try:
                await self._institution.act("treatment.end", EndTreatment(treatment_id), certified=True)
            except Refused as refusal:
                if refusal.code != "treatment.ended_already":
                    raise
        # Other care, such as the same request for a new recipient, may have remembered them while they were active.
        await self._remember(account, without_ended)

    async def cancel(self, account: bytes) -> None:
        """End the treatments of this basis, and let the exchange attest again if other care relied on them."""

        def request_turns() -> None:
            with self._database.write() as transaction:
                for own_account in (
                    account,
                    *(match.account for match in matches.of_other(transaction, account)),
                ):
                    work.request(transaction, own_account)

        if own_ids := self.own_among((await self.of(account)).active):
            await self.end(account, own_ids)
            await self._database.run(request_turns)

    async def forget(self, account: bytes) -> None:
        """Forget an account's treatments, because its holder ends them together with their link."""
        await self._remember(account, lambda stored: [])

    def _load(self, account: bytes) -> list[bytes]:
        with self._database.read() as transaction:
            return _remembered(transaction, account)

    def _id_with(self, nonce: bytes) -> bytes:
        return (nonce + self._database.lookup("exchange.treatment", nonce, *self._basis))[:ID_BYTES]

    async def _remember(self, account: bytes, changed: Callable[[list[bytes]], list[bytes]]) -> None:
        def store() -> None:
            owner = self._database.patient_ref(account)
            with self._database.write() as transaction:
                if transaction.admits(TREATMENTS, owner):
                    treatment_ids = changed(_remembered(transaction, account))[-REMEMBERED_MAX:]
                    transaction.upsert(
                        TREATMENTS, {"patient": owner, "value": transaction.pack(owner, treatment_ids)}
                    )

        await self._database.run(store)


def _remembered(transaction: DatabaseTransaction, account: bytes) -> list[bytes]:
    query = sa.select(TREATMENTS.c.value).where(
        TREATMENTS.c.patient == transaction.database.patient_ref(account)
    )
    value = transaction.execute(query).scalar()
    return [] if value is None else transaction.unpack(value, list[bytes])
