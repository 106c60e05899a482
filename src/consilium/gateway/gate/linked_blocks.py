"""Apply a patient's block of a named reader to the patient's linked accounts.

The ledger knows no links, and only the wallet of the other account can copy a block to it. A gateway therefore
remembers the links in the charts that it opens, and enforces such blocks itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.linking import document
from consilium.client.linking.document import Link, VerifiedLink
from consilium.contracts.access.decision import Question, decide
from consilium.contracts.access.facts import gather
from consilium.contracts.access.personal_denials import (
    NO_CHART,
    OVERRIDING_BASES,
    blocked_compartments,
    denials_naming,
)
from consilium.contracts.records import records
from consilium.gateway.core.requester import FhirRequester
from consilium.ledger.state import StateReader

ACCOUNTS_MAX: Final = 50_000


class KnownLinks:
    """The verified links that a gateway has seen, by account. The least recently seen are dropped first."""

    def __init__(self) -> None:
        self._links: dict[bytes, dict[bytes, Link]] = {}

    def add(self, verified_link: VerifiedLink) -> bool:
        """Remember a link for both of its accounts, and return whether it is new."""
        link, is_new = verified_link.link, False
        for account in link.accounts:
            links = self._links[account] = self._links.pop(account, {})
            is_new |= links.get(link.other(account)) != link
            links[link.other(account)] = link
        while len(self._links) > ACCOUNTS_MAX:
            del self._links[next(iter(self._links))]
        return is_new

    def of(self, account: bytes) -> list[Link]:
        """Return an account's known links, which may have been withdrawn since."""
        return list(self._links.get(account, {}).values())


def is_blocked_through(
    links: Sequence[Link], requester: FhirRequester, patient: bytes, time_ms: int, state: StateReader
) -> bool:
    """Return whether the patient has blocked the requester in a linked account.

    An emergency or a mandate for this account overrides the block, as it would override the account's own.
    """
    if not any(_blocks(state, link, link.other(patient), requester, time_ms) for link in links):
        return False
    facts = gather(state, requester.session.identity, patient, time_ms)
    return decide(Question(facts, NO_CHART, False, requester.purpose, time_ms)).basis not in OVERRIDING_BASES


def _blocks(state: StateReader, link: Link, account: bytes, requester: FhirRequester, time_ms: int) -> bool:
    """Return whether an account denies its general records to the requester by name.

    Linking has already copied the older denials, with the exceptions that `client.linking.denials` describes.
    """
    reader = requester.session.identity
    has_new_denial = any(
        denial.granted_ms > link.time_ms for denial in denials_naming(state, reader, account)
    )
    if not has_new_denial or not document.is_active(state, link):
        return False
    denied_ids = blocked_compartments(state, reader, account, requester.purpose, time_ms)
    compartments = [records.COMPARTMENTS.get(state, compartment_id) for compartment_id in denied_ids]
    return any(compartment is not None and compartment.general for compartment in compartments)
