"""Answer another provider's search from the institution's registrations. The functions here block."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.client.discovery import permissions, queries
from consilium.client.discovery.messages import Search
from consilium.client.discovery.queries import NO_MATCH, Answer, Query
from consilium.client.linking import document
from consilium.client.wallet import Wallet
from consilium.contracts.people import choices, identity
from consilium.contracts.records.tombstones import patient_erased
from consilium.database import DatabaseTransaction, people
from consilium.database.exchange import matches, registrations, schema
from consilium.database.exchange.matches import Match
from consilium.database.exchange.registrations import Registration
from consilium.formats.person_matching import discovery
from consilium.ledger.state import StateReader
from consilium.node.services.patient_index import directory
from consilium.node.services.patient_index.api import LookupLogEntry

LINK_REASON: Final = "The two providers have matched their registrations."


@dataclass(frozen=True, slots=True)
class Searcher:
    """One search of the provider `member`. `digest` identifies its request in the patients' logs."""

    transaction: DatabaseTransaction
    state: StateReader
    wallet: Wallet
    chain_id: bytes
    member: bytes
    digest: bytes
    now_ms: int

    def answer(self, request: Search) -> bytes:
        """Grade a search, log it for the patients whom it concerns, and return the encrypted answer."""
        candidates = registrations.with_locators(
            self.transaction, [locator.id for locator in request.locators]
        )
        tags = [tag for candidate in candidates for tag in candidate.tags]
        if (
            opened := queries.open_query(self.wallet.identity, tags, request.locators, request.query)
        ) is None:
            return queries.encrypt_answer(None, NO_MATCH)
        query, key = opened
        is_askers = choices.holder_of(self.state, query.account) == self.member != self.wallet.identity
        return queries.encrypt_answer(key, self._grade(query, candidates) if is_askers else NO_MATCH)

    def _grade(self, query: Query, candidates: list[Registration]) -> Answer:
        transaction = self.transaction
        stored_matches = {match.account: match for match in matches.of_other(transaction, query.account)}
        patients = self._one_per_patient(candidates, stored_matches)
        settled_accounts = [
            account
            for account, match in stored_matches.items()
            if account in patients
            and (match.state == "linked" or (match.state == "certain" and match.reviewer))
        ]
        grade, accounts = (
            ("certain", settled_accounts[:1])
            if settled_accounts
            else discovery.decide(
                query.demographics,
                {account: patient.demographics for account, patient in patients.items()},
                partial(registrations.frequency, transaction),
            )
        )
        for account in accounts:
            entry = LookupLogEntry(self.now_ms, self.member, self.member)
            directory.add_match(transaction, account, self.digest, entry)
        found = [
            self._match_for(query, patients[account], stored_matches.get(account))
            for account in accounts
            if self._may_reveal(patients[account], query)
        ]
        for match in stored_matches.values():
            if (
                match.state == "doubtful"
                and match.account not in accounts
                and not (match.is_refusal or match.needs_review)
            ):
                matches.delete(transaction, match)  # The asker's new details have ruled this patient out.
        if grade == "certain" and found and (settled_accounts or not self._needs_review(query, found[0])):
            return self._offer(found[0])
        for match in found:
            matches.save(transaction, replace(match, state="doubtful"))
        return Answer("doubtful") if found else NO_MATCH

    def _one_per_patient(
        self, candidates: list[Registration], stored_matches: dict[bytes, Match]
    ) -> dict[bytes, Registration]:
        """Drop the patients whom a reviewer has ruled out, and let one registration stand for merged accounts."""
        patients: dict[bytes, Registration] = {}
        for candidate in sorted(
            candidates, key=lambda patient: (patient.account not in stored_matches, patient.account)
        ):
            merged = people.person_in(self.transaction, candidate.account).merged
            is_rejected = any(
                account in stored_matches and stored_matches[account].state == "rejected"
                for account in merged
            )
            if not is_rejected and patients.keys().isdisjoint(merged):
                patients[candidate.account] = candidate
        return patients

    def _may_reveal(self, patient: Registration, query: Query) -> bool:
        """Return whether the asker may learn that the institution knows this patient."""
        state, person = self.state, people.person_in(self.transaction, patient.account, self.state)
        merged_patients = filter(
            None, (registrations.find(self.transaction, account) for account in person.merged)
        )
        return (
            not schema.setting(self.transaction, schema.PART_2)
            and not any(merged_patient.is_hidden for merged_patient in merged_patients)
            and not patient.endings
            and choices.holder_of(state, patient.account) == self.wallet.identity
            and identity.standing(state, patient.account) is None
            and not patient_erased(state, patient.account)
            and permissions.may_answer(state, person.accounts, query.account)
            and not (query.is_private and permissions.is_represented(state, person.accounts, self.now_ms))
            and not permissions.denies(state, person.accounts, self.member, self.now_ms)
        )

    def _match_for(self, query: Query, patient: Registration, stored: Match | None) -> Match:
        if stored is not None and stored.state == "linked":
            return stored
        if stored is not None:
            return replace(
                stored,
                demographics=query.demographics,
                own_demographics=patient.demographics,
                is_private=query.is_private,
            )
        return Match(
            patient.account,
            query.account,
            self.member,
            "doubtful",
            self.now_ms,
            query.demographics,
            patient.demographics,
            is_private=query.is_private,
        )

    def _needs_review(self, query: Query, match: Match) -> bool:
        return query.needs_review or match.needs_review or matches.conflicts(self.transaction, match)

    def _offer(self, match: Match) -> Answer:
        link = document.create_link(self.chain_id, (match.account, match.other), self.now_ms, LINK_REASON)
        match, link = matches.signed(match, link, self.wallet)
        matches.save(self.transaction, match if match.state == "linked" else replace(match, state="certain"))
        return Answer("certain", link.to_json(), match.own_demographics, is_reviewed=bool(match.reviewer))
