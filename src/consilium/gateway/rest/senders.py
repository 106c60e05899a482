"""The port through which reads and searches see a sender's own ids and accepted writes.

`gateway.writes` implements it. Without it, the endpoint serves the charts as they are.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from aiohttp import web

from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.core.requester import FhirRequester


class TranslatedSearch(NamedTuple):
    """Search parameters with the chart's ids, and the patients whom the sender's own names in them lead to.

    `is_by_name` means that a sender searches by an id or identifier, so that no result is an answer and not an error.
    """

    given: list[tuple[str, str]]
    patients: Sequence[bytes] = ()
    is_by_name: bool = False


class OwnWrites(Charts, Protocol):
    """Charts that include the requester's accepted writes."""

    async def with_writes(self, requester: FhirRequester, chart: OpenChart) -> OpenChart:
        """Return a chart with the requester's accepted writes."""
        ...

    async def own_newest(self, requester: FhirRequester, kind: str, identifier: str) -> Entry | None:
        """Return the requester's version of a resource if it is the newest and is still queued."""
        ...

    async def patient_of(self, requester: FhirRequester, kind: str, identifier: str) -> bytes | None:
        """Return the patient of a resource that the requester has open or that came through the queue, or None."""
        ...

    async def versions(self, requester: FhirRequester, kind: str, identifier: str) -> list[Entry]:
        """Return the versions of a resource that came through the queue, newest first, or an empty list."""
        ...


class SenderView(Protocol):
    """Translates between a sender's own ids and those of the charts."""

    @property
    def writes(self) -> OwnWrites:
        """The charts with accepted writes."""
        ...

    async def has_own_ids(self, requester: FhirRequester) -> bool:
        """Return whether the sender has assigned any id."""
        ...

    async def chart_id(self, requester: FhirRequester, kind: str, identifier: str) -> str:
        """Return the chart's id for one of the sender's own ids. Any other id is returned unchanged."""
        ...

    async def translate_search(
        self, requester: FhirRequester, kind: str, given: Sequence[tuple[str, str]], base: str
    ) -> TranslatedSearch:
        """Replace the sender's own ids in search parameters."""
        ...

    async def with_own_ids(self, requester: FhirRequester, body: bytes, url: str) -> bytes:
        """Put the sender's own ids into a JSON response, except for the ids that the request's `url` contains."""
        ...


SENDERS: Final = web.AppKey[SenderView]("senders")
SENDER: Final = web.RequestKey("sender", FhirRequester)
"""The requester, if they have their own ids. The response then uses those ids."""


def charts_of(request: web.Request, charts: Charts) -> Charts:
    """Return the charts with the requester's accepted writes, or `charts` if the endpoint accepts no writes."""
    senders = request.app.get(SENDERS)
    return charts if senders is None else senders.writes
