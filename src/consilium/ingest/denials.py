"""Put a sender's denial on the ledger, with the wallets that the institution manages (docs/adr/0243)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

import msgspec

from consilium.client.linking.accounts import links_of
from consilium.client.operations.consent.consent import grant_provisions
from consilium.client.operations.network.history import ConsentLine, consents_of
from consilium.client.operations.records.records import class_map_from
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import CONSENTS, DENY, EVERYBODY, actors_of
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import covers
from consilium.contracts.people.blocks import REPRESENTATIVE_PURPOSE
from consilium.contracts.people.choices import AGREED
from consilium.contracts.people.identity import GUEST, IDENTITIES, KEYS, PATIENT
from consilium.contracts.people.teams import TEAMS
from consilium.database import Database, people
from consilium.database.exchange import registrations
from consilium.database.exchange.schema import SCHEMA as EXCHANGE_SCHEMA
from consilium.database.managed_wallets import managed_wallet
from consilium.ingest.consent.choices import StatedChoice, is_denial, read_denial, review_reason
from consilium.ingest.consent.fhir_import import placeholder_class_map
from consilium.ingest.review.items import NO_ORIGINAL, NOT_RECORDED, Finding
from consilium.ingest.review.ranking import HARM
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.sent_choices import SentChoices
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.transient_errors import is_node_error, is_transient_error

NOT_APPLIED: Final = "consent.not_applied"
SOURCE: Final = "FHIR Consent"
NOT_MANAGED: Final = "this institution cannot sign for one of the patient's accounts"
RENEWALS_MAX: Final = 256
"""How often one denial can be applied again after it was revoked."""
NOTICE_INTERVAL_MS: Final = 24 * 3_600_000
"""A feed that repeats a choice in every message causes one review item in this time."""
_ID: Final = Tag("consilium/sent-denial/1")


class Denials:
    """Applies the denials of one institution's systems. `session` only reads, and `wallet` is already open.

    Once the members have chosen a default for sharing, a blanket denial becomes the patient's refusal instead, and a
    permit for everybody's treatment becomes her agreement.
    """

    def __init__(self, session: Session, database: Database, wallet: Wallet | None = None) -> None:
        self._session = session
        self._database = database
        self._open_wallet = wallet
        self._choices = SentChoices(session, database)

    async def check(self, patient: bytes | None, resource: Mapping[str, Any]) -> None:
        """Raise Refused if `apply` is bound to fail. A new patient is None."""
        session = self._session
        if (choice := await self._choice_in(resource)) is not None:
            if choice.decision == AGREED and patient and not await self._choices.holds(patient):
                raise Refused(NOT_APPLIED, NOT_MANAGED)
            return
        class_map = placeholder_class_map(session.chain_id, patient or bytes(ID_BYTES))
        draft = await asyncio.to_thread(read_denial, resource, class_map, session.clock_ms)
        for account in await asyncio.to_thread(self._merged_accounts, patient) if patient else ():
            if await self._wallet(account) is None:
                raise Refused(NOT_APPLIED, NOT_MANAGED)
        for actor in set(actors_of(list(draft.provisions))) - {EVERYBODY}:
            if await session.state(IDENTITIES, actor) is None and await session.state(TEAMS, actor) is None:
                raise Refused(NOT_APPLIED, f"the recipient {actor.hex()} is not on the ledger")

    async def apply(self, patient: bytes, resource: Mapping[str, Any], source: str = SOURCE) -> bool:
        """Apply a denial to an account, its merged accounts and the linked ones managed here. This is idempotent.

        Returns:
            False if a review item now asks staff about a linked account that lacks the denial.

        Raises:
            Refused: The first account's error, after the other accounts have been tried.
        """
        if (choice := await self._choice_in(resource)) is not None:
            if reason := await self._record_choice(patient, choice, source):
                raise Refused(NOT_APPLIED, reason)
            return True
        merged_accounts = await asyncio.to_thread(self._merged_accounts, patient)
        accounts, refusals, unmanaged_accounts = list(merged_accounts), [], []
        for account in accounts:
            try:
                if (wallet := await self._wallet(account)) is not None:
                    await self._grant(wallet, resource)
                    accounts.extend(
                        {link.account for link in await links_of(self._session, wallet)} - {*accounts}
                    )
                elif account in merged_accounts:
                    refusals.append(Refused(NOT_APPLIED, NOT_MANAGED))
                else:
                    unmanaged_accounts.append(account)
            except Refused as refusal:
                if is_transient_error(refusal):
                    raise
                refusals.append(refusal)
            # A merge that staff made meanwhile could not see this denial yet.
            merged_accounts = await asyncio.to_thread(self._merged_accounts, patient)
            accounts.extend({*merged_accounts} - {*accounts})
        if refusals:
            raise refusals[0]
        return all([await self._check_linked(patient, account, source) for account in unmanaged_accounts])

    async def _check_linked(self, patient: bytes, linked_account: bytes, source: str) -> bool:
        """Return whether a linked account has all of a patient's denials, and open a review item if it does not."""
        denials = await self._denial_summaries(patient)
        if denials <= await self._denial_summaries(linked_account):
            return True
        message = (
            f"The patient's denial does not cover her linked account {linked_account.hex()}, for which this "
            "institution cannot sign. Ask her, or the institution that manages that account, to record it there too."
        )
        # Every route to the same denials gives the same item.
        finding = not_applied(patient, {"id": linked_account.hex(), "status": len(denials)}, source, "")
        await self.hold(replace(finding, label="Denial for a linked account", message=message))
        return False

    async def apply_or_hold(self, patient: bytes, resource: Mapping[str, Any], source: str) -> list[str]:
        """Apply an imported Consent's choice, or open a review item and return its message. An outage is raised."""
        reason = review_reason(resource)
        try:
            if (choice := await self._choice_in(resource)) is not None:
                reason = await self._record_choice(patient, choice, source)
                return [f"The patient's choice about sharing was not applied: {reason}."] if reason else []
            if is_denial(resource):
                await self.apply(patient, resource, source)
        except Refused as refusal:
            if is_transient_error(refusal):
                raise
            reason = refusal.detail or refusal.entry.cause
        if not reason:
            return []
        finding = not_applied(patient, resource, source, reason)
        await self.hold(finding)
        return [finding.message]

    async def _choice_in(self, resource: Mapping[str, Any]) -> StatedChoice | None:
        """Return the choice that a Consent becomes, or None. Raises ConsentRefused for a denial that is unclear."""
        choice = await self._choices.choice_in(resource)
        if choice is not None and is_denial(resource):
            class_map = placeholder_class_map(self._session.chain_id, bytes(ID_BYTES))
            await asyncio.to_thread(read_denial, resource, class_map, self._session.clock_ms)
        return choice

    async def _record_choice(self, patient: bytes, choice: StatedChoice, source: str) -> str:
        """Record a choice in a patient's merged accounts, and return the first reason why it is not in force."""
        accounts = await asyncio.to_thread(self._merged_accounts, patient)
        reasons = [await self._choices.record(account, choice, source) for account in accounts]
        return next(filter(None, reasons), "")

    async def review_merge(self, survivor: bytes, merge_number: int) -> None:
        """Open a review item if a patient's merged accounts have different denials, or if the node cannot tell."""
        accounts = await asyncio.to_thread(self._merged_accounts, survivor)
        try:
            denials = {account: await self._denial_summaries(account) for account in accounts}
        except Refused as refusal:
            if not is_node_error(refusal):  # Staff can merge while their node is down.
                raise
            uncovered_accounts = [survivor]
            message = (
                "The node was down during a merge. If the patient has opted out, send the opt-out again."
            )
        else:
            all_denials = set().union(*denials.values())
            uncovered_accounts = [account for account in accounts if denials[account] != all_denials]
            message = (
                "A merge has added an account that the patient's denial does not cover. Record it again."
            )
        if uncovered_accounts:
            finding = not_applied(uncovered_accounts[0], {"id": merge_number}, "merge", "")
            await self.hold(replace(finding, label=f"Merge {merge_number}", message=message))

    async def _denial_summaries(self, account: bytes) -> set[tuple[object, ...]]:
        """Describe an account's denials without their compartment IDs, which differ between accounts."""
        return {
            (
                line.grantee,
                frozenset(line.purposes),
                line.compartments is None,
                line.is_conditional,
                line.not_after_ms,
            )
            for line in await self._current_consents(account)
            if line.effect == DENY
        }

    async def _current_consents(self, account: bytes) -> list[ConsentLine]:
        return [
            line
            for line in await consents_of(self._session.rpc, account)
            if line.patient == account and line.standing(self._session.clock_ms) not in ("revoked", "expired")
        ]

    async def _shares_on_request(self, account: bytes) -> bool:
        """Return whether a permit lets anyone but a relative or a guest, such as an app, read for `PATRQT`."""
        for line in await self._current_consents(account):
            if line.effect != DENY and any(
                covers(REPRESENTATIVE_PURPOSE, purpose) for purpose in line.purposes
            ):
                consent = await self._session.state(CONSENTS, line.consent)
                actors = actors_of(consent.provisions) if consent else [line.grantee or EVERYBODY]
                readers = await self._session.states(IDENTITIES, actors)
                if any(reader is None or reader.kind not in (PATIENT, GUEST) for reader in readers):
                    return True
        return False

    async def hold(self, finding: Finding) -> None:
        """Open a review item, even if the queue is full."""
        await asyncio.to_thread(lambda: ReviewQueue(self._database).hold(finding, is_acknowledged=True))

    async def _grant(self, wallet: Wallet, resource: Mapping[str, Any]) -> None:
        reader = self._session
        session = Session(
            reader.rpc, reader.genesis, wallet, clock_ms=lambda: reader.clock_ms, certified=True
        )
        class_map = await class_map_from(session, wallet)
        spares_own_requests = not await self._shares_on_request(wallet.identity)
        draft = await asyncio.to_thread(
            read_denial, resource, class_map, session.clock_ms, spares_own_requests=spares_own_requests
        )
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
        self._database.prepare(people.SCHEMA)
        with self._database.read() as transaction:
            return people.person_in(transaction, patient).merged


def can_apply_opt_out(database: Database, account: bytes) -> bool:
    """Return whether the institution manages an account's wallet, or can record its refusal. This blocks."""
    if managed_wallet(database, account) is not None:
        return True
    database.prepare(EXCHANGE_SCHEMA)
    with database.read() as transaction:
        registration = registrations.find(transaction, account)
    # The gateway gives a registration an outcome only after the members' vote.
    return registration is not None and registration.outcome != "waiting"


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
