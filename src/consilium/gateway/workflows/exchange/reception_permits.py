"""Permit a named provider to read sensitive categories, when a patient signs for that at reception.

The institution signs with the wallet that it manages, so the permit covers only its own account of hers. The consent
has the form's id. The ledger thus names the form, and a repeated request grants nothing new.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Annotated, Final, Literal

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.discovery.permissions import TREATMENT_PURPOSE
from consilium.client.operations.consent import sharing
from consilium.client.operations.consent.consent import grant_provisions
from consilium.client.operations.records.records import class_map_from
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import CONSENTS, PERMIT, Provision, RevokeConsent, is_ended_by_refusal
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import NAMES, SENSITIVE
from consilium.contracts.people.choices import AGREED, ChangeSharing
from consilium.contracts.people.identity import KEYS
from consilium.database import Database
from consilium.database.exchange.forms import Form
from consilium.database.managed_wallets import managed_wallet
from consilium.ingest.denials import NOT_APPLIED
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

CATEGORIES: Final = {NAMES[category]: category for category in SENSITIVE}
PERMIT_DAYS_MAX: Final = 365

HexId = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]


class PermitRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The sensitive categories that one provider may read. `source` is the record of the scanned form, if any."""

    reader: HexId
    categories: Annotated[list[str], msgspec.Meta(min_length=1, max_length=len(CATEGORIES))]
    days: Annotated[int, msgspec.Meta(ge=1, le=PERMIT_DAYS_MAX)] = 90
    source: HexId | None = None


class PermitOutcome(msgspec.Struct, frozen=True):
    """Whether the ledger has the permit, which covers only `account`. `error` is a code, if granting it failed."""

    state: Literal["granted", "not-granted"]
    account: str
    until_ms: int
    error: str = ""


class ActivePermit(msgspec.Struct, frozen=True):
    """A permit that is in force. `form` is the id of the form with which the patient has given it."""

    form: str
    reader: str
    categories: list[str]
    until_ms: int


class ReceptionPermits:
    """Grants the permits of one institution's reception."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database

    async def wallet(self, account: bytes) -> Wallet | None:
        """Return an account's wallet, or None unless this institution can sign with it."""
        wallet = await asyncio.to_thread(managed_wallet, self._database, account)
        key = None if wallet is None else await self._institution.state(KEYS, wallet.signing.public)
        return wallet if key is None or key.revoked_ms is None else None

    async def active(self, account: bytes, stored_forms: Sequence[Form]) -> list[ActivePermit]:
        """Return the permits of an account's forms that are still in force."""
        form_ids, now_ms = (
            [form.id for form in stored_forms if form.decision == AGREED],
            self._institution.clock_ms,
        )

        def read(state: StateReader) -> dict[bytes, Provision]:
            consents = {form_id: CONSENTS.get(state, form_id) for form_id in form_ids}
            return {
                form_id: consent.provisions[0]
                for form_id, consent in consents.items()
                if consent is not None
                and (consent.patient, consent.revoked_ms) == (account, None)
                and now_ms < (consent.provisions[0].not_after or 0)
                and not is_ended_by_refusal(state, consent)
            }

        provisions = await CertifiedState(self._institution.rpc).judge(read) if form_ids else {}
        if not provisions or (wallet := await self.wallet(account)) is None:
            return []
        class_map = await class_map_from(self._institution, wallet)
        return [
            ActivePermit(
                form_id.hex(),
                b"".join(provision.actors or ()).hex(),
                [
                    name
                    for name, code in CATEGORIES.items()
                    if class_map.compartment(code) in (provision.compartments or ())
                ],
                provision.not_after or 0,
            )
            for form_id, provision in provisions.items()
        ]

    async def end(self, account: bytes, stored_forms: Sequence[Form], form_ids: Collection[str]) -> None:
        """Revoke the permits of these forms, unless they have ended. Raises Refused."""
        for permit in await self.active(account, stored_forms) if form_ids else ():
            if permit.form in form_ids:
                session = await self.patient_session(account)
                await session.act("consent.revoke", RevokeConsent(bytes.fromhex(permit.form)), certified=True)

    async def check(self, form: Form, permit: PermitRequest, rule: ChangeSharing | None) -> None:
        """Raise Refused `gateway.bad_request` or `consent.not_applied` unless a form can carry the permit."""
        if form.decision != AGREED or form.evidence != "signed" or not (form.reference or permit.source):
            raise Refused(
                "gateway.bad_request",
                "sensitive categories need a signed agreement, and the form's `reference` or `source`",
            )
        if not CATEGORIES.keys() >= set(permit.categories):
            raise Refused("gateway.bad_request", f"the sensitive categories are {', '.join(CATEGORIES)}")
        if rule is None or bytes.fromhex(permit.reader) not in rule.providers:
            raise Refused("gateway.bad_request", "the reader must be one of the network's providers")
        if await self.wallet(form.account) is None:
            raise Refused(NOT_APPLIED, "this institution does not manage the patient's wallet")

    async def grant(self, form: Form, permit: PermitRequest) -> PermitOutcome:
        """Grant a checked permit once its form is recorded. A failure is an outcome, because the choice stays."""
        account, until_ms = form.account.hex(), form.chosen_ms + permit.days * DAY_MS
        if form.state != "recorded":
            return PermitOutcome("not-granted", account, until_ms)
        try:
            await self._grant(form, permit, until_ms)
        except Refused as refusal:
            return PermitOutcome("not-granted", account, until_ms, refusal.code)
        return PermitOutcome("granted", account, until_ms)

    async def _grant(self, form: Form, permit: PermitRequest, until_ms: int) -> None:
        institution = self._institution
        choice = await sharing.choice_of(institution, form.account)
        if (
            choice is None or choice.form != form.id
        ):  # Repeating an old form must not override a later refusal.
            raise Refused("sharing.outdated", form.account.hex())
        session = await self.patient_session(form.account)
        class_map = await class_map_from(session, session.wallet)
        provision = Provision(
            depth=0,
            effect=PERMIT,
            actors=[bytes.fromhex(permit.reader)],
            purposes=[TREATMENT_PURPOSE],
            compartments=sorted({class_map.compartment(CATEGORIES[name]) for name in permit.categories}),
            not_before=0,
            not_after=until_ms,
            conditional=False,
        )
        if (consent := await session.state(CONSENTS, form.id)) is None:
            source = None if permit.source is None else bytes.fromhex(permit.source)
            await grant_provisions(session, [provision], source=source, identifier=form.id)
        elif (consent.patient, consent.provisions, consent.revoked_ms) != (form.account, [provision], None):
            raise Refused("consent.id_taken", form.id.hex())

    async def patient_session(self, account: bytes) -> Session:
        """Return a session that signs with an account's managed wallet. Raises Refused `consent.not_applied`."""
        institution = self._institution
        if (wallet := await self.wallet(account)) is None:
            raise Refused(NOT_APPLIED)
        return Session(
            institution.rpc,
            institution.genesis,
            wallet,
            clock_ms=lambda: institution.clock_ms,
            certified=True,
        )
