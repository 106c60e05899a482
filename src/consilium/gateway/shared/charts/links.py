"""Find the links to a patient's other accounts in an open chart, and tell the reader about them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from consilium.client.linking import document
from consilium.client.linking.document import VerifiedLink
from consilium.client.linking.person import describe_unreached
from consilium.client.operations.charts.scope import scope_of
from consilium.client.session import Session
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester, is_foreign
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import may_read
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

LINK_TYPE: Final = document.HEADER.resource_type
_UNNAMED_NOTICE: Final = "The same person has a linked account, which this result does not include in full."
_INDEX_KEY: Final = "account links"
_PROVIDER_PREFIXES: Final = (b'{"format":"consilium-provider-link"', b'{"format":"consilium-ended-link"')


def _link_entries(chart: OpenChart) -> list[Entry]:
    entries: list[Entry] | None
    if (entries := chart.index.get(_INDEX_KEY)) is None:
        entries = chart.index[_INDEX_KEY] = [
            entry
            for entry in chart
            if entry.type == LINK_TYPE and document.is_link(entry.original) and not is_foreign(chart.patient)
        ]
    return entries


def has_link_records(chart: OpenChart) -> bool:
    """Return whether a chart has a record of a link, which may have ended."""
    return bool(_link_entries(chart))


async def active_links(session: Session, chart: OpenChart) -> list[VerifiedLink]:
    """Return the verified links in a chart that neither account has withdrawn."""
    links = [
        await document.verified_link_in(session, entry.record, document.HEADER, entry.original)
        for entry in _link_entries(chart)
    ]
    return [link for link in links if link is not None and link.stands]


def provider_link_records(chart: OpenChart) -> list[bytes]:
    """Return the records with which providers have made or ended a link. They are not clinical documents."""
    return [
        entry.record
        for entry in chart
        if entry.type == LINK_TYPE and entry.original.startswith(_PROVIDER_PREFIXES)
    ]


async def readable_links(gate: Gate, requester: FhirRequester, *charts: OpenChart) -> list[bytes]:
    """Return the accounts that are merged with the charts but not among them, and also the linked ones if the requester
    may read links.
    """
    persons = await gate.persons([chart.patient for chart in charts], requester)
    accounts = {account for person in persons.values() for account in person.merged}
    if may_read(requester, LINK_TYPE):
        accounts |= {link.other for chart in charts for link in await active_links(requester.session, chart)}
    return sorted(accounts - {chart.patient for chart in charts})


class LinkedAccounts:
    """Collects the linked accounts of charts that are opened in batches."""

    def __init__(self, gate: Gate, requester: FhirRequester) -> None:
        self._gate = gate
        self._requester = requester
        self._linked: set[bytes] = set()
        self._opened: set[bytes] = set()

    async def add(self, charts: Sequence[OpenChart]) -> None:
        """Add a batch of opened charts."""
        self._linked.update(await readable_links(self._gate, self._requester, *charts))
        self._opened.update(chart.patient for chart in charts)

    def unopened(self) -> list[bytes]:
        """Return the linked accounts that were in no batch."""
        return sorted(self._linked - self._opened)


def notices_of(accounts: Iterable[bytes]) -> list[str]:
    """Return a sentence for each linked account whose records a result lacks."""
    return [describe_unreached(account, "this result does not include") for account in accounts]


def warnings_of(accounts: Iterable[bytes]) -> list[dict[str, Any]]:
    """Return `notices_of` as the outcome entry of a searchset Bundle, or an empty list."""
    return _outcome_entries(notices_of(accounts))


def _outcome_entries(notices: Iterable[str]) -> list[dict[str, Any]]:
    issues = [
        {"severity": "warning", "code": "incomplete", "details": {"text": notice}} for notice in notices
    ]
    outcome = {"resourceType": "OperationOutcome", "id": "linked", "issue": issues}
    return [{"resource": outcome, "search": {"mode": "outcome"}}] if issues else []


async def link_notices(gate: Gate, requester: FhirRequester, *charts: OpenChart) -> list[str]:
    """Return a sentence for each linked account whose records a result from these charts lacks."""
    notices = notices_of(await readable_links(gate, requester, *charts))
    if requester.is_patient_app:
        return notices
    linked_accounts = {
        link.other for chart in charts for link in await active_links(requester.session, chart)
    }
    if not linked_accounts and len(charts) <= 1:
        return notices
    merged_accounts = (await gate.person(charts[0].patient, requester)).merged
    # Without a consent, an account still opens with the institution's own records.
    partial_accounts = [
        chart.patient
        for chart in charts[1:]
        if chart.patient not in merged_accounts and not await _has_all_general(requester, chart.patient)
    ]
    if may_read(requester, LINK_TYPE):
        return notices + [
            describe_unreached(account, "this result does not include in full")
            if account in linked_accounts
            else _UNNAMED_NOTICE
            for account in partial_accounts
        ]
    unopened_accounts = linked_accounts.difference(merged_accounts, (chart.patient for chart in charts))
    return [*notices, _UNNAMED_NOTICE] if partial_accounts or unopened_accounts else notices


async def _has_all_general(requester: FhirRequester, account: bytes) -> bool:
    try:
        return (await scope_of(requester.session, requester.purpose, account, wait=False)).has_all_general
    except Refused as refusal:
        if not is_node_error(refusal):
            raise
        return False


async def link_warnings(gate: Gate, requester: FhirRequester, *charts: OpenChart) -> list[dict[str, Any]]:
    """Return `link_notices` as the outcome entry of a searchset Bundle, or an empty list."""
    return _outcome_entries(await link_notices(gate, requester, *charts))
