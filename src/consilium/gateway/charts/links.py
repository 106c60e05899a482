"""Find the links to a patient's other accounts in an open chart, and tell the reader about them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from consilium.client.linking import document
from consilium.client.linking.document import VerifiedLink
from consilium.client.linking.person import describe_unreached
from consilium.client.session import Session
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.core.requester import FhirRequester, is_foreign
from consilium.gateway.gate.gate import Gate
from consilium.gateway.gate.token_limits import may_read

LINK_TYPE: Final = document.HEADER.resource_type
_INDEX_KEY: Final = "account links"


async def active_links(session: Session, chart: OpenChart) -> list[VerifiedLink]:
    """Return the verified links in a chart that neither account has withdrawn."""
    if (entries := chart.index.get(_INDEX_KEY)) is None:
        entries = chart.index[_INDEX_KEY] = [
            entry
            for entry in chart
            if entry.type == LINK_TYPE and document.is_link(entry.original) and not is_foreign(chart.patient)
        ]
    links = [
        await document.verified_link_in(session, entry.record, document.HEADER, entry.original)
        for entry in entries
    ]
    return [link for link in links if link is not None and link.stands]


async def readable_links(gate: Gate, requester: FhirRequester, *charts: OpenChart) -> list[bytes]:
    """Return the accounts that are merged with the charts but not among them, and also the linked ones if the requester
    may read links.
    """
    merged_patients = await gate.merged_patients(requester, [chart.patient for chart in charts])
    accounts = {account for patient in merged_patients.values() for account in patient.accounts}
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
    issues = [
        {"severity": "warning", "code": "incomplete", "details": {"text": notice}}
        for notice in notices_of(accounts)
    ]
    outcome = {"resourceType": "OperationOutcome", "id": "linked", "issue": issues}
    return [{"resource": outcome, "search": {"mode": "outcome"}}] if issues else []


async def link_notices(gate: Gate, requester: FhirRequester, *charts: OpenChart) -> list[str]:
    """Return a sentence for each linked account whose records a result from these charts lacks."""
    return notices_of(await readable_links(gate, requester, *charts))


async def link_warnings(gate: Gate, requester: FhirRequester, *charts: OpenChart) -> list[dict[str, Any]]:
    """Return `link_notices` as the outcome entry of a searchset Bundle, or an empty list."""
    return warnings_of(await readable_links(gate, requester, *charts))
