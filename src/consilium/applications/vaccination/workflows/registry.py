"""Certify and revoke a patient's doses during a request to the gateway.

A dose is stored before its transaction is sent. A certificate's key derives from the dose, so a retry after a crash
finds the first attempt's certificate instead of creating another.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, Final, Literal

from msgspec.structs import replace

from consilium.appkit import Context, LazyStore
from consilium.applications.vaccination import client, contract
from consilium.applications.vaccination.database import cards, doses
from consilium.applications.vaccination.database.cards import IssuedCard
from consilium.applications.vaccination.errors import UNKNOWN_DOSE
from consilium.applications.vaccination.formats.health_cards import claims, inputs, qr_codes, trust
from consilium.applications.vaccination.model import certificate, entry, fields
from consilium.applications.vaccination.model.dose import CertificateReference, Dose, has_same_facts
from consilium.applications.vaccination.workflows import issuing, revocation
from consilium.client import require_not_erased
from consilium.formats import dates
from consilium.ledger.api import Refused

LOCKS: Final = 32
"""The number of locks that all patients share. There is no lock per patient, because each lock needs a file with
SQLite.
"""
LOCK_TIMEOUT_S: Final = 30.0
NORMAL_CONFIDENTIALITY: Final = {
    "system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality",
    "code": "N",
}
"""The security label that puts the document with a patient's health cards in the general (non-sensitive) category, like
the vaccinations in it.
"""

Action = Literal["add", "correct", "reinstate"]
"""What certifying a dose may do. `add` creates a certificate, `correct` may replace one that has different details, and
`reinstate` may also undo a revocation.
"""


class DoseRegistry:
    """Reads, certifies and revokes the institution's doses on behalf of one gateway request."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.session = context.session
        self.store = LazyStore(context.database, revocation.SCHEMA_MODULE)

    @property
    def iss(self) -> str:
        """The address under which the institution publishes its keys."""
        return self.context.settings.issuer or self.context.base_url

    def id_of(self, dose: Dose) -> bytes:
        """Return a dose's id."""
        return doses.id_of(self.context.database, dose.account, dose.vaccination)

    def secrets_of(self, dose: Dose) -> client.PatientSecrets:
        """Return the function that finds the secrets of a dose's patient."""
        return partial(self.store.patient_secrets, account=dose.account)

    async def catch_up(self, revocation_ids: Collection[str] = ()) -> None:
        """Update the stored doses and cards with the withdrawals and corrections that the ledger has recorded.

        If that fails for one of the cards with these ids, raise its error, so that the card does not seem valid.
        """
        if not await revocation.catch_up(self.context) and revocation_ids:
            references = await self.store.run(partial(cards.references_of, revocation_ids))
            await revocation.recheck(self.session, self.store, references)

    @asynccontextmanager
    async def locked(self, account: bytes) -> AsyncIterator[list[bytes]]:
        """Lock the doses of an account and its merged accounts, and yield those accounts. Raises `erasure.erased`."""
        database = self.context.database
        accounts = [account, *(await self.context.person(account)).other_merged]
        async with AsyncExitStack() as locks:
            for lock_index in sorted({database.patient_ref(member)[0] % LOCKS for member in accounts}):
                await locks.enter_async_context(
                    database.exclusive(f"vaccination-{lock_index}", LOCK_TIMEOUT_S)
                )
            await require_not_erased(self.session, account)
            if not await revocation.catch_up(self.context):  # The failed certificate may be this patient's.
                stored_doses = [dose for member in accounts for dose in await self.of_patient(member)]
                references = [dose.certificate for dose in stored_doses if dose.certificate]
                await revocation.recheck(self.session, self.store, references)
            yield accounts

    async def get(self, dose_id: bytes) -> Dose | None:
        """Return a dose, or None."""
        return await self.store.run(lambda transaction: doses.get(transaction, dose_id))

    async def put(self, dose: Dose) -> Dose:
        """Store a dose with the current time."""
        dose = replace(dose, changed_ms=self.session.clock_ms)
        await self.store.run(lambda transaction: doses.put(transaction, dose), write=True)
        return dose

    async def discard(self, dose: Dose) -> None:
        """Delete a dose that has no certificate."""
        await self.store.run(lambda transaction: doses.delete(transaction, dose), write=True)

    async def flag(self, dose: Dose) -> None:
        """Mark a certified dose as outdated, so that a vaccinator revokes it. New cards leave it out."""
        await self.put(replace(dose, is_outdated=True, source=""))

    async def of_patient(self, account: bytes) -> list[Dose]:
        """Return a patient's doses by date."""
        return await self.store.run(lambda transaction: doses.of_patient(transaction, account))

    async def find(self, dose: Dose, *, by_order: bool) -> Dose | None:
        """Return the stored version of a dose.

        With `by_order`, also match a certified dose that has the same order number but another date or vaccine.
        """
        stored_dose = await self.get(self.id_of(dose))
        if not by_order or not dose.order or (stored_dose is not None and stored_dose.state == "certified"):
            return stored_dose
        vaccination = dose.vaccination
        matching_doses = [
            other_dose
            for other_dose in await self.of_patient(dose.account)
            if (other_dose.order, other_dose.state) == (dose.order, "certified")
            and (
                other_dose.vaccination.day == vaccination.day
                or other_dose.vaccination.label == vaccination.label
            )
        ]
        return matching_doses[0] if len(matching_doses) == 1 else stored_dose

    async def in_stored_account(self, dose: Dose, *, by_order: bool = False) -> Dose:
        """Return a dose under the merged account that already has it, if any, so that it is not stored twice."""
        accounts = [dose.account, *(await self.context.person(dose.account)).other_merged]
        stored_doses = [
            stored_dose
            for account in (accounts if len(accounts) > 1 else ())
            if (stored_dose := await self.find(replace(dose, account=account), by_order=by_order))
        ]
        # If both charts have the dose, a correction or a retraction must reach its certificate.
        stored_doses.sort(key=lambda stored_dose: stored_dose.state != "certified")
        return replace(dose, account=stored_doses[0].account) if stored_doses else dose

    async def require_permit(self) -> str:
        """Check that the institution has a valid permit to certify vaccinations, and return its name in that permit.
        Raises `vaccination.not_permitted`.
        """
        permit = await self.session.state(contract.PERMITS, self.session.identity)
        if permit is None or permit.not_after <= await self.session.tip_ms():
            raise contract.NOT_PERMITTED(self.session.identity.hex())
        return permit.called

    async def check(self, dose: Dose, action: Action) -> Dose | None:
        """Validate a dose as `certify` would, without changing anything. Return its stored version, if there is one."""
        entry.require_plausible(dose.vaccination, await client.last_day(self.session))
        stored_dose = await self.find(dose, by_order=action != "add")
        if stored_dose is None:
            return None
        is_same = has_same_facts(stored_dose.vaccination, dose.vaccination)
        if stored_dose.state == "certified" and not is_same and action == "add":
            raise contract.CERTIFIED_ALREADY("the certificate has other details, so send a correction")
        if stored_dose.state == "revoked" and is_same and action != "reinstate":
            raise contract.WITHDRAWN("this dose was revoked, and only a vaccinator can reinstate it")
        if stored_dose.state == "certified" and _is_flagged(stored_dose) and action == "add":
            raise contract.WITHDRAWN("this dose was retracted, so send a correction to restore it")
        return stored_dose

    async def certify(self, dose: Dose, action: Action = "add") -> tuple[Dose, bool]:
        """Certify a dose under the patient's lock. Return the stored dose, and whether this call changed anything."""
        stored_dose = await self.check(dose, action)
        is_certified = stored_dose is not None and stored_dose.state == "certified"
        if stored_dose is not None and is_certified:
            adds_facts = action != "add" and _facts(stored_dose) != _facts(dose)
            if has_same_facts(stored_dose.vaccination, dose.vaccination) and not adds_facts:
                if _is_flagged(stored_dose):
                    return await self.put(replace(stored_dose, is_outdated=False)), True
                return stored_dose, False
        performer = await self.require_permit()
        if stored_dose is not None and stored_dose.certificate is not None and is_certified:
            issuance = await client.correct(
                self.session,
                stored_dose.certificate.key,
                dose.vaccination,
                patient_secrets=self.secrets_of(dose),
            )
        else:
            if stored_dose is None:
                await self.put(dose)
            issuance = await client.certify(
                self.session, dose.vaccination, patient_secrets=self.secrets_of(dose)
            )
        reference = reference_of(issuance.certificate)
        await self.catch_up()
        previous_dose = stored_dose or dose
        dose = replace(
            dose, source=dose.source or previous_dose.source, order=dose.order or previous_dose.order
        )
        dose = replace(dose, state="certified", certificate=reference, performer=performer)
        dose = await self.put(replace(dose, is_outdated=False, changed_by=self.context.caller.name))
        await revocation.recheck(self.session, self.store, [reference])
        return dose, True

    async def revoke(self, dose: Dose) -> Dose:
        """Withdraw a dose's certificate under the patient's lock, and revoke its cards. It is idempotent."""
        if dose.certificate is None:
            raise UNKNOWN_DOSE("the dose has no certificate")
        if dose.state != "certified":
            return dose
        try:
            await client.withdraw(self.session, dose.certificate.key, dose.certificate.root)
        except Refused as error:
            if error.code != contract.WITHDRAWN.code:
                raise
        await revocation.recheck(self.session, self.store, [dose.certificate])
        return await self.put(replace(dose, state="revoked", changed_by=self.context.caller.name))

    async def cards(
        self, selected_doses: Sequence[Dose], identity_claims: Collection[str] = claims.IDENTITY_CLAIMS
    ) -> list[IssuedCard]:
        """Issue health cards for the selected doses of one patient, skipping doses that are not certified."""
        return await issuing.issue(self.session, self.store, self.iss, selected_doses, identity_claims)

    async def file_cards(self, account: bytes) -> None:
        """Store the patient's current cards as one document in their chart, so that their portal can show them."""
        if not self.context.settings.file_cards or not trust.ISSUER.fullmatch(self.iss):
            return
        stored_doses = await self.of_patient(account)
        change_times_ms = [dose.changed_ms for dose in stored_doses if dose.certificate]
        if not change_times_ms:
            return
        issued_cards = await self.cards(stored_doses)
        await self.context.file(
            {
                "resourceType": "DocumentReference",
                "id": f"cards-{self.context.database.lookup('vaccination.document', account).hex()}",
                "meta": {"security": [NORMAL_CONFIDENTIALITY]},
                "status": "current" if issued_cards else "superseded",
                "type": {
                    "coding": [{"system": "http://loinc.org", "code": "11369-6"}],
                    "text": "Vaccination cards",
                },
                "category": [{"text": "Vaccination cards"}],
                "subject": {"reference": f"Patient/{account.hex()}"},
                "date": dates.format_instant(max(change_times_ms)),
                "content": await asyncio.to_thread(_attachments, issued_cards),
            }
        )


def reference_of(full_certificate: certificate.Certificate) -> CertificateReference:
    """Return the ledger key and Merkle root of a complete certificate."""
    return CertificateReference(
        certificate.signing_key(full_certificate).public, bytes(fields.root_of(full_certificate.shown) or b"")
    )


def _attachments(issued_cards: Sequence[IssuedCard]) -> list[dict[str, Any]]:
    """Return the image of each QR code, titled with its disease and dates, and then the file for a wallet."""
    files = []
    for card in issued_cards:
        days = ", ".join(dose.vaccination.day.isoformat() for dose in card.doses)
        title = f"{card.doses[0].vaccination.label} ({days})"
        files += [("image/png", title, qr_codes.image(text, "png")) for text in qr_codes.write(card.jws)]
    files.append(
        (
            inputs.MEDIA_TYPE,
            f"vaccinations{inputs.FILE_SUFFIX}",
            inputs.write_file([card.jws for card in issued_cards]),
        )
    )
    return [
        {"attachment": {"contentType": media_type, "title": title, "data": b64encode(content).decode()}}
        for media_type, title, content in files
    ]


def _is_flagged(dose: Dose) -> bool:
    """Return whether a sender without the permission to revoke has retracted a dose."""
    return dose.is_outdated and not dose.source


def _facts(dose: Dose) -> tuple[object, ...]:
    vaccination = dose.vaccination
    return vaccination.name, vaccination.codes, vaccination.lot, vaccination.dose, vaccination.doses
