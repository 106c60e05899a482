"""Put a sender's denial on the ledger, with the wallets that the institution manages (docs/adr/0243)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from consilium.client.linking.accounts import links_of
from consilium.client.operations.consent.consent import grant_provisions
from consilium.client.operations.records.records import class_map_from
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import CONSENTS, DENY, EVERYBODY, GRANTS, actors_of
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people.identity import IDENTITIES, KEYS
from consilium.contracts.people.teams import TEAMS
from consilium.database import TRANSIENT, Database, staff_merges
from consilium.database.managed_wallets import CLAIMED, ManagedWallets
from consilium.ingest.consent.choices import is_denial, is_ended, read_denial
from consilium.ingest.consent.fhir_import import placeholder_class_map
from consilium.ingest.review.items import NO_ORIGINAL, NOT_RECORDED, Finding
from consilium.ingest.review.ranking import HARM
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.transient_errors import is_transient_error

NOT_APPLIED: Final = "consent.not_applied"
NOT_MANAGED: Final = "this institution cannot sign for one of the patient's accounts"
RENEWALS_MAX: Final = 256
"""How often one denial can be applied again after it was revoked."""
NOTICE_INTERVAL_MS: Final = 24 * 3_600_000
"""A feed that repeats a choice in every message causes one review item in this time."""
_ID: Final = Tag("consilium/sent-denial/1")


class Denials:
    """Applies the denials of one institution's systems. `session` only reads, and `wallet` is already open."""

    def __init__(self, session: Session, database: Database, wallet: Wallet | None = None) -> None:
        self._session = session
        self._database = database
        self._open_wallet = wallet

    async def check(self, patient: bytes | None, resource: Mapping[str, Any]) -> None:
        """Raise Refused if `apply` is bound to fail. A new patient is None."""
        session = self._session
        class_map = placeholder_class_map(session.chain_id, patient or bytes(ID_BYTES))
        draft = await asyncio.to_thread(read_denial, resource, class_map, session.clock_ms)
        for account in await asyncio.to_thread(self._merged_accounts, patient) if patient else ():
            if await self._wallet(account) is None:
                raise Refused(NOT_APPLIED, NOT_MANAGED)
        for actor in set(actors_of(list(draft.provisions))) - {EVERYBODY}:
            if await session.state(IDENTITIES, actor) is None and await session.state(TEAMS, actor) is None:
                raise Refused(NOT_APPLIED, f"the recipient {actor.hex()} is not on the ledger")

    async def apply(self, patient: bytes, resource: Mapping[str, Any]) -> None:
        """Apply a denial to an account, its merged accounts and the linked ones managed here. This is idempotent.

        Raises:
            Refused: The first account's error, after the other accounts have been tried.
        """
        merged_accounts = await asyncio.to_thread(self._merged_accounts, patient)
        accounts, refusals = list(merged_accounts), []
        for account in accounts:
            try:
                if (wallet := await self._wallet(account)) is not None:
                    await self._grant(wallet, resource)
                    accounts.extend(
                        {link.account for link in await links_of(self._session, wallet)} - {*accounts}
                    )
                elif account in merged_accounts:
                    refusals.append(Refused(NOT_APPLIED, NOT_MANAGED))
            except Refused as refusal:
                if is_outage(refusal):
                    raise
                refusals.append(refusal)
        if refusals:
            raise refusals[0]

    async def apply_or_hold(self, patient: bytes, resource: Mapping[str, Any], source: str) -> list[str]:
        """Apply an imported Consent's choice, or open a review item and return its message. An outage is raised."""
        reason = (
            "the sender ended a Consent, which changes no consent on the ledger" if is_ended(resource) else ""
        )
        try:
            if is_denial(resource):
                await self.apply(patient, resource)
        except Refused as refusal:
            if is_outage(refusal):
                raise
            reason = refusal.detail or refusal.entry.cause
        if not reason:
            return []
        finding = not_applied(patient, resource, source, reason)
        await self._hold(finding)
        return [finding.message]

    async def review_merge(self, survivor: bytes) -> None:
        """Open a review item if only some of a patient's merged accounts have opted out."""
        accounts, opted_out = await asyncio.to_thread(self._merged_accounts, survivor), []
        for account in accounts:
            grants = await self._session.state(GRANTS, account, EVERYBODY)
            consents = await self._session.states(CONSENTS, grants.consents) if grants else []
            roots = [consent.provisions[0] for consent in consents if consent]
            opted_out.append(
                any(root.effect == DENY and root.not_after > self._session.clock_ms for root in roots)
            )
        if any(opted_out) and not all(opted_out):
            reason = "a merge has added an account that the opt-out does not cover, so send the opt-out again"
            await self._hold(not_applied(accounts[opted_out.index(False)], {}, "merge", reason))

    async def _hold(self, finding: Finding) -> None:
        await asyncio.to_thread(lambda: ReviewQueue(self._database).hold(finding, is_acknowledged=True))

    async def _grant(self, wallet: Wallet, resource: Mapping[str, Any]) -> None:
        reader = self._session
        session = Session(
            reader.rpc, reader.genesis, wallet, clock_ms=lambda: reader.clock_ms, certified=True
        )
        class_map = await class_map_from(session, wallet)
        draft = await asyncio.to_thread(read_denial, resource, class_map, session.clock_ms)
        for renewal in range(RENEWALS_MAX):
            content = msgspec.json.encode([draft.provisions, draft.conditions, renewal])
            consent_id = _ID.digest(wallet.root, content)[:ID_BYTES]
            if (consent := await session.state(CONSENTS, consent_id)) is None:
                try:
                    await grant_provisions(
                        session, draft.provisions, conditions=draft.conditions, identifier=consent_id
                    )
                except Refused as refusal:
                    if refusal.code != "consent.id_taken":  # Another attempt was committed first.
                        raise
            if consent is None or consent.revoked_ms is None:
                return
        raise Refused(NOT_APPLIED, f"this denial has been revoked {RENEWALS_MAX} times")

    async def _wallet(self, account: bytes) -> Wallet | None:
        wallet = self._open_wallet
        if wallet is None or wallet.identity != account:
            wallet = await asyncio.to_thread(managed_wallet, self._database, account)
        key = None if wallet is None else await self._session.state(KEYS, wallet.signing.public)
        return wallet if key is None or key.revoked_ms is None else None

    def _merged_accounts(self, patient: bytes) -> tuple[bytes, ...]:
        self._database.prepare(staff_merges.SCHEMA)
        with self._database.read() as transaction:
            return staff_merges.patient_of(transaction, patient).accounts


def managed_wallet(database: Database, account: bytes) -> Wallet | None:
    """Return an account's wallet, unless it is absent, claimed or under an operator's passphrase. This blocks."""
    wallets = ManagedWallets(database)
    stored_wallet = wallets.of_account(account)
    try:
        wallet = None if stored_wallet is None else wallets.open(stored_wallet, lambda: "")
    except Refused as refusal:
        if not refusal.code.startswith("wallet."):
            raise
        return None
    return None if wallet is None or wallet.role == CLAIMED else wallet


def not_applied(patient: bytes, resource: Mapping[str, Any], source: str, reason: str) -> Finding:
    """Return the review item for a Consent that is in the chart and has no effect."""
    choice = [resource.get(name) for name in ("id", "status", "provision")]
    return Finding(
        key=_ID.digest(patient, repr((choice, wall_ms() // NOTICE_INTERVAL_MS)).encode()),
        kind=NOT_RECORDED,
        source=source,
        label=f"Consent {resource.get('id', '')}".strip(),
        format=NO_ORIGINAL,
        original=b"",
        code=NOT_APPLIED,
        message=f"The patient's choice about sharing was not applied: {reason}.",
        accounts=[patient],
        context={HARM: "high"},
    )


def is_outage(refusal: Refused) -> bool:
    """Return whether a later attempt may apply the denial."""
    return is_transient_error(refusal) or refusal.code in ("transaction.expired", *TRANSIENT)
