"""The interfaces that let reads and searches use a sending system's own resource ids and see its queued writes.

`gateway.writes` implements them. Without an implementation, the endpoint serves the charts unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from aiohttp import web

from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester


class TranslatedSearch(NamedTuple):
    """Search parameters translated to the chart's ids, and the patients that the sender's ids in them refer to.

    `is_by_name` means that the sender searches by id or identifier, so an empty result is valid and not an error.
    """

    parameters: list[tuple[str, str]]
    patients: Sequence[bytes] = ()
    is_by_name: bool = False


class OwnWrites(Charts, Protocol):
    """Patient charts that also show the requester's own writes that are still queued for the ledger."""

    async def with_writes(self, requester: FhirRequester, chart: OpenChart) -> OpenChart:
        """Return the chart with the requester's own queued writes added."""
        ...

    async def with_filed(self, requester: FhirRequester, chart: OpenChart) -> OpenChart:
        """Return the chart with the filed and the queued entries added, which the ledger lacks."""
        ...

    async def recorded_newest(
        self, requester: FhirRequester, resource_type: str, identifier: str
    ) -> Entry | None:
        """Return a resource's newest version if an open chart has it, and no later one has been accepted."""
        ...

    async def own_newest(self, requester: FhirRequester, resource_type: str, identifier: str) -> Entry | None:
        """Return the requester's version of a resource if it is the newest and is still queued."""
        ...

    async def patient_of(self, requester: FhirRequester, resource_type: str, identifier: str) -> bytes | None:
        """Return the patient id of a resource that is in an open chart or was written through the queue, or None."""
        ...

    async def versions(self, requester: FhirRequester, resource_type: str, identifier: str) -> list[Entry]:
        """Return the versions of a resource that came through the queue, newest first, or an empty list."""
        ...


class SenderView(Protocol):
    """Translates between the resource ids that a sending system assigned and the ids that the gateway uses
    in charts.
    """

    @property
    def writes(self) -> OwnWrites:
        """The patient charts, including the requester's own writes that are still queued for the ledger."""
        ...

    async def has_own_ids(self, requester: FhirRequester) -> bool:
        """Return whether the sending system has assigned its own id to any resource."""
        ...

    async def chart_id(self, requester: FhirRequester, resource_type: str, identifier: str) -> str:
        """Return the chart's id for one of the sender's own ids. Any other id is returned unchanged."""
        ...

    async def translate_search(
        self, requester: FhirRequester, resource_type: str, parameters: Sequence[tuple[str, str]], base: str
    ) -> TranslatedSearch:
        """Replace the sender's own ids in search parameters."""
        ...

    async def with_own_ids(self, requester: FhirRequester, body: bytes, url: str) -> bytes:
        """Put the sender's own ids into a JSON response, except for the ids that the request's `url` contains."""
        ...


SENDERS: Final = web.AppKey[SenderView]("senders")
SENDER: Final = web.RequestKey("sender", FhirRequester)
"""The request key that holds the requester if it has assigned its own resource ids. The response then uses those ids.
"""


def charts_of(request: web.Request, charts: Charts) -> Charts:
    """Return the charts with the requester's accepted writes, or `charts` if the endpoint accepts no writes."""
    senders = request.app.get(SENDERS)
    return charts if senders is None else senders.writes
