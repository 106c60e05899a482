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
from consilium.client.linking.person import Person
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
_GRADES: Final = ("certain", "doubtful", "none")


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
        link, candidates = self._link_to_join(request), []
        if request.linked_pair is None:
            locator_ids = [locator.id for locator in request.locators]
            candidates = registrations.with_locators(self.transaction, locator_ids)
        tags = [tag for candidate in candidates for tag in candidate.tags]
        if link is not None:
            tags.append(queries.link_tag(link.link))
        if (
            opened := queries.open_query(self.wallet.identity, tags, request.locators, request.query)
        ) is None:
            return queries.encrypt_answer(None, NO_MATCH)
        query, key = opened
        is_askers = choices.holder_of(self.state, query.account) == self.member != self.wallet.identity
        if not is_askers:
            return queries.encrypt_answer(key, NO_MATCH)
        if link is not None:
            return queries.encrypt_answer(key, self._extend_link(query, link))
        return queries.encrypt_answer(key, self._grade(query, candidates))

    def _link_to_join(self, request: Search) -> Match | None:
        """Return the link that a search names, if it is the requester's and this provider still holds the account."""
        link = matches.find(self.transaction, *request.linked_pair) if request.linked_pair else None
        if link is None or (link.state, link.member) != ("linked", self.member):
            return None
        return link if self._holds(link.account) else None

    def _extend_link(self, query: Query, link: Match) -> Answer:
        """Offer a link to an account that the asker has merged with a linked one, or else ask for a review.

        The asker already knows of this patient. If her care here is confidential, a reviewer must still agree, because
        a wrong merge would reveal that care to a stranger. The answer has only the details that the first link has
        disclosed, because she may have blocked the asker since.
        """
        transaction = self.transaction
        if (patient := registrations.find(transaction, link.account)) is None:
            return NO_MATCH
        entry = LookupLogEntry(self.now_ms, self.member, self.member)
        directory.add_match(transaction, patient.account, self.digest, entry)
        query = replace(query, is_private=query.is_private or link.is_private)
        person = people.person_in(transaction, patient.account, self.state)
        match = self._match_for(query, patient, matches.find(transaction, patient.account, query.account))
        is_rejected = any(
            stored.state == "rejected" and stored.account in person.merged
            for stored in matches.of_other(transaction, query.account)
        )
        if is_rejected or self._would_reach_representative(query, person):
            return NO_MATCH
        is_doubtful = (
            self._is_hidden(person)
            or discovery.is_vetoed(patient.demographics, query.demographics)
            or self._needs_review(query, match, is_merged=True)
        )
        if _is_settled(match) or not is_doubtful:
            return replace(self._offer(match), demographics=link.own_demographics)
        matches.save(transaction, replace(match, state="doubtful"))
        return Answer("doubtful")

    def _grade(self, query: Query, candidates: list[Registration]) -> Answer:
        transaction = self.transaction
        stored_matches = {match.account: match for match in matches.of_other(transaction, query.account)}
        patients = self._one_per_patient(query, candidates, stored_matches)
        settled_accounts = [
            account for account, match in stored_matches.items() if account in patients and _is_settled(match)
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
        self, query: Query, candidates: list[Registration], stored_matches: dict[bytes, Match]
    ) -> dict[bytes, Registration]:
        """Drop the patients whom a reviewer has ruled out, and let one registration stand for merged accounts.

        That is the one that fits best. Once it is linked, the others ask to join its link.
        """
        patients: dict[bytes, Registration] = {}
        frequency = partial(registrations.frequency, self.transaction)
        merged_by_account = {
            candidate.account: people.person_in(self.transaction, candidate.account).merged
            for candidate in candidates
        }

        def rank(patient: Registration) -> tuple[bool, int, bool, bytes]:
            stored, is_merged = (
                stored_matches.get(patient.account),
                len(merged_by_account[patient.account]) > 1,
            )
            grade = (
                discovery.grade(query.demographics, patient.demographics, frequency) if is_merged else "none"
            )
            return not (stored and _is_settled(stored)), _GRADES.index(grade), stored is None, patient.account

        for candidate in sorted(candidates, key=rank):
            merged = merged_by_account[candidate.account]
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
        return (
            not self._is_hidden(person)
            and not patient.endings
            and self._holds(patient.account)
            and permissions.may_answer(state, person.accounts, query.account)
            and not self._would_reach_representative(query, person)
            and not permissions.denies(state, person.accounts, self.member, self.now_ms)
        )

    def _holds(self, account: bytes) -> bool:
        return (
            choices.holder_of(self.state, account) == self.wallet.identity
            and identity.standing(self.state, account) is None
            and not patient_erased(self.state, account)
        )

    def _is_hidden(self, person: Person) -> bool:
        merged_patients = (registrations.find(self.transaction, account) for account in person.merged)
        return bool(schema.setting(self.transaction, schema.PART_2)) or any(
            patient.is_hidden for patient in filter(None, merged_patients)
        )

    def _would_reach_representative(self, query: Query, person: Person) -> bool:
        return query.is_private and permissions.is_represented(self.state, person.accounts, self.now_ms)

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

    def _needs_review(self, query: Query, match: Match, *, is_merged: bool = False) -> bool:
        return (
            query.needs_review
            or match.needs_review
            or matches.conflicts(self.transaction, match, is_merged=is_merged)
        )

    def _offer(self, match: Match) -> Answer:
        link = document.create_link(self.chain_id, (match.account, match.other), self.now_ms, LINK_REASON)
        match, link = matches.signed(match, link, self.wallet)
        matches.save(self.transaction, match if match.state == "linked" else replace(match, state="certain"))
        return Answer("certain", link.to_json(), match.own_demographics, is_reviewed=bool(match.reviewer))


def _is_settled(match: Match) -> bool:
    return match.state == "linked" or (match.state == "certain" and bool(match.reviewer))
