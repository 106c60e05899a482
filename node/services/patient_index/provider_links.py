"""Handle another provider's requests about a link: its completion, its end, and what rests on it."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from consilium.client.discovery import messages, permissions
from consilium.client.linking import document
from consilium.client.linking.document import Link
from consilium.client.operations.identity.attestation import attest
from consilium.client.wallet import Wallet
from consilium.contracts.people import choices
from consilium.contracts.people.attestation import Attestation
from consilium.contracts.writing.provider_rules import witnesses_of
from consilium.database import DatabaseTransaction, people, referrals
from consilium.database.exchange import forms, matches, registrations, schema, work
from consilium.formats.fhir.referrals import OPEN_STATES
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.patient_index import directory
from consilium.node.services.patient_index.api import LookupLogEntry


@dataclass(frozen=True, slots=True)
class LinkRequests:
    """The requests of the provider `member`. Methods block, and raise Refused `discovery.*` or `links.*`."""

    transaction: DatabaseTransaction
    state: StateReader
    wallet: Wallet
    chain_id: bytes
    member: bytes
    now_ms: int

    def complete(self, request: messages.CompleteLink) -> None:
        """Store a link that this institution has offered, and let the gateway record it."""
        link = self._verified(request.link)
        own_half = next((half for half in link.halves if half.kept_by == self.wallet.identity), None)
        match = own_half and matches.find(self.transaction, own_half.account, link.other(own_half.account))
        if not (own_half and match and link.is_by_providers) or (match.member, match.record) != (
            self.member,
            own_half.record,
        ):
            raise Refused("discovery.bad_request", "this provider has not offered the link, or has ended it")
        if match.state == "certain":
            matches.save(
                self.transaction, replace(match, state="linked", link=request.link, time_ms=self.now_ms)
            )
            work.request(self.transaction, match.account)
            matches.queue_merged_accounts(self.transaction, match.account)
        elif match.state != "linked":
            raise Refused("discovery.bad_request", "the match has become doubtful")

    def end(self, request: messages.EndLink) -> None:
        """End a link that the other provider has ended."""
        match = matches.find(self.transaction, request.account, request.other)
        if match is None or match.member != self.member:
            return
        if match.state == "linked" or (request.is_wrong and match.link):
            matches.end_link(self.transaction, match, self.now_ms, is_wrong=request.is_wrong, is_told=True)
        elif request.is_wrong:
            matches.save(self.transaction, replace(match, state="rejected", record=b"", end=b""))

    def withdraw_join(self, request: messages.WithdrawJoin) -> None:
        """Delete a pair that waits because of a merge at the other provider. An ended link keeps its review."""
        match = matches.find(self.transaction, request.account, request.other)
        if (
            match is not None
            and match.member == self.member
            and match.state in ("doubtful", "certain")
            and not (match.is_refusal or match.needs_review)
        ):
            matches.delete(self.transaction, match)
            work.request(self.transaction, match.account)

    def search_again(self, request: messages.SearchAgain) -> None:
        """Queue a search, if this institution knows of a possible match at the member.

        Otherwise any member could have the account searched for, and compare its locators with those of others.
        """
        registration = registrations.find(self.transaction, request.account)
        known_members = {match.member for match in matches.of_account(self.transaction, request.account)}
        known_members |= {join.member for join in (registration.joins.values() if registration else ())}
        result = registration and registration.results.get(self.member)
        if self.member in known_members or (result and result.grade != "none"):
            registrations.search_again(self.transaction, request.account, self.now_ms)

    def witness(self, request: messages.Witness) -> Attestation:
        """Co-sign a treatment by the account's holder, or by a linked or referred-to provider with which she shares."""
        state, account = self.state, request.treatment.patient
        is_allowed = choices.holder_of(state, account) == self.member or (
            self._is_shared(account, request.link) if request.link else self._is_referred(account)
        )
        if not is_allowed or self.wallet.identity not in witnesses_of(state, account, self.member):
            raise Refused("discovery.not_witnessed", account.hex())
        return attest(self.chain_id, self.member, "treatment.attest", request.treatment, self.wallet)

    def witness_visit(
        self, request: messages.Witness, demographics: Demographics, digest: bytes
    ) -> Attestation | None:
        """Co-sign a treatment by a provider that certainly knows the patient, if a search would find her too.

        This returns None instead of raising an error, so that the request stays in her log and in the budget.
        """
        transaction, state, account = self.transaction, self.state, request.treatment.patient
        registration = registrations.find(transaction, account)
        if registration is None or choices.holder_of(state, account) != self.wallet.identity:
            return None
        directory.add_match(
            transaction, account, digest, LookupLogEntry(self.now_ms, self.member, self.member)
        )
        frequency = partial(registrations.frequency, transaction)
        accounts = people.person_in(transaction, account, state).accounts
        if (
            discovery.grade(demographics, registration.demographics, frequency) != "certain"
            or registration.is_hidden
            or schema.setting(transaction, schema.PART_2)
            or any(match.was_undone for match in matches.of_account(transaction, account))
            or not permissions.shares_with(state, accounts, self.member, self.now_ms)
        ):
            return None
        return attest(self.chain_id, self.member, "treatment.attest", request.treatment, self.wallet)

    def countersign(self, request: messages.Countersign) -> Attestation | None:
        """Co-sign an agreement if the same patient has also agreed here, after all of her refusals."""
        transaction, state, other = self.transaction, self.state, request.agreement.patient
        newest = next(reversed(forms.of_account(transaction, request.account)), None)
        if newest is None or (newest.decision, request.agreement.decision) != (choices.AGREED,) * 2:
            return None
        refusals = [
            refusal
            for account in (request.account, other)
            for refusal in choices.choices_of(state, account).refusals
        ]
        if (
            newest.evidence == "imported"
            or newest.state not in ("waiting", "recorded")
            or any(refusal.chosen_ms >= newest.chosen_ms for refusal in refusals)
            or choices.holder_of(state, other) != self.member
            or other not in matches.certain_accounts(transaction, request.account)
        ):
            return None
        return attest(self.chain_id, self.member, "sharing.choose", request.agreement, self.wallet)

    def _is_referred(self, account: bytes) -> bool:
        """Return whether this institution has sent the member a referral that is still open, and is not sensitive."""
        accounts = people.person_in(self.transaction, account, self.state).accounts
        return permissions.shares_with(self.state, accounts, self.member, self.now_ms) and any(
            (referral.role, referral.peer) == ("sender", self.member)
            and (progress := referral.progress) is not None
            and progress.state in OPEN_STATES
            and not progress.request.is_sensitive
            for referral in referrals.of_patient(self.transaction, account)
        )

    def _is_shared(self, account: bytes, encoded_link: bytes) -> bool:
        state, link = self.state, self._verified(encoded_link)
        other = link.other(account)
        accounts = [*people.person_in(self.transaction, account, state).accounts, other]
        match = matches.find(self.transaction, account, other)
        return (
            document.is_active(state, link)
            and choices.holder_of(state, other) == self.member
            and not (link.is_by_providers and match is not None and match.state != "linked")
            and permissions.is_sharing(state, accounts)
            and not permissions.denies(state, accounts, self.member, self.now_ms)
        )

    def _verified(self, encoded_link: bytes) -> Link:
        link = document.read_link(encoded_link)
        if link.lacks is not None:
            raise Refused("links.incomplete", link.lacks)
        document.require_recorded_signatures(self.state, link, self.chain_id, self.now_ms)
        return link
