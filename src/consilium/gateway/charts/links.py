"""Find the links to a patient's other accounts in an open chart, and tell the reader about them."""

from __future__ import annotations

from typing import Any, Final

from consilium.client.linking import document
from consilium.client.linking.document import VerifiedLink
from consilium.client.linking.person import describe_unreached
from consilium.client.session import Session
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.core.requester import FhirRequester, is_foreign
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


async def readable_links(requester: FhirRequester, *charts: OpenChart) -> list[bytes]:
    """Return the accounts that are linked to the charts but not among them, if the requester may read links."""
    if not may_read(requester, LINK_TYPE):
        return []
    accounts = {link.other for chart in charts for link in await active_links(requester.session, chart)}
    return sorted(accounts - {chart.patient for chart in charts})


async def link_notices(requester: FhirRequester, *charts: OpenChart) -> list[str]:
    """Return a sentence for each linked account whose records a result from these charts lacks."""
    return [
        describe_unreached(account, "this result does not include")
        for account in await readable_links(requester, *charts)
    ]


async def link_warnings(requester: FhirRequester, *charts: OpenChart) -> list[dict[str, Any]]:
    """Return `link_notices` as the outcome entry of a searchset Bundle, or an empty list."""
    issues = [
        {"severity": "warning", "code": "incomplete", "details": {"text": notice}}
        for notice in await link_notices(requester, *charts)
    ]
    outcome = {"resourceType": "OperationOutcome", "id": "linked", "issue": issues}
    return [{"resource": outcome, "search": {"mode": "outcome"}}] if issues else []
