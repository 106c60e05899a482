"""The routes under `/dicomweb`. They need the scopes and roles for ImagingStudy."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from aiohttp import hdrs, web

from consilium.appkit.policy.operations import OperationClass
from consilium.database.imaging import ImagingStore, Part
from consilium.database.jobs import ItemId
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.dicomweb.credentials import authenticate
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.dicomweb_paths import DICOMWEB_PATHS
from consilium.gateway.protocols.rest.outcomes import ErrorStatus, HttpError
from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.gateway.protocols.rest.route_options import RouteOptions
from consilium.gateway.protocols.smart.wiring import Smart
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.polling import REQUEST_KEY
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.files.storing import ContentStore
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.gateway.shared.state.listed_work import ListedWork
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import Periodic
from consilium.runtime.retry import Retry

if TYPE_CHECKING:
    from consilium.gateway.protocols.dicomweb.wiring import Handlers

POLL_INTERVAL_S: Final = 2.0
RECORDING_RETRY: Final = Retry(first_s=5.0, max_s=3_600.0)
QUIET_MS: Final = 5_000
"""A study's waiting files are recorded once none has arrived for this long."""
STORE_TIMEOUT_S: Final = 900.0
"""A small request may wait for a large one of the same study. The timeout also grows with the body."""


class DicomWeb:
    """The `routes`, their `options` and their background job. The constructor blocks."""

    def __init__(
        self,
        services: Services,
        token_resolver: TokenResolver,
        smart: Smart | None,
        cache: OpenCharts,
        contents: ContentStore,
        reader: ContentReader,
        viewer_url: str,
    ) -> None:
        self._services, self._token_resolver, self._smart = services, token_resolver, smart
        self._cache, self._contents, self._reader = cache, contents, reader
        self._viewer_url = viewer_url
        self._store = ImagingStore(services.database)
        self._handlers: Handlers | None = None
        self.routes = [web.get("/dicomweb/viewer", self._viewer)]
        self.options: dict[object, RouteOptions] = {}
        for name, (interaction, paths) in DICOMWEB_PATHS.items():
            self._add_routes(name, interaction, paths)

    def recording_job(self) -> Periodic:
        """Return the job that records the waiting files of the studies whose sender has paused."""
        session = self._services.session
        studies = ListedWork[Part](
            name="images.recording",
            database=self._services.database,
            clock_ms=lambda: session.clock_ms,
            select=lambda _, limit: self._store.quiet_parts(session.clock_ms - QUIET_MS, limit),
            handle=self._record_waiting,
            identify=lambda part: ItemId(part.id, part.patient),
            timeout_s=STORE_TIMEOUT_S,
            retry=RECORDING_RETRY,
        )
        return Periodic(studies.name, POLL_INTERVAL_S, studies.run)

    async def _record_waiting(self, part: Part) -> None:
        if (handlers := await self._loaded()) is None:
            raise Refused("dicom.not_installed")
        await handlers.studies.recorder.record_waiting(part)

    async def sweep(self) -> None:
        """Discard the decrypted images whose decision has ended."""
        if self._handlers is not None:
            self._handlers.studies.batches.sweep()

    def _add_routes(self, name: str, interaction: str, paths: tuple[str, ...]) -> None:
        async def handle(request: web.Request) -> web.StreamResponse:
            requester = await authenticate(
                request, self._token_resolver, self._smart, self._services.database
            )
            require_scope(requester, interaction, "ImagingStudy")
            if (handlers := await self._loaded()) is None:
                raise HttpError("dicom.not_installed", "", ErrorStatus(501, "not-supported"))
            # A viewer repeats its requests while its user scrolls, and an archive has no other way to reopen a chart.
            if "study" in request.match_info or requester.is_service:
                REQUEST_KEY.set("")
            return await handlers.by_name[name](request, requester)

        is_write = interaction == "c"
        self.routes += [
            web.route(hdrs.METH_POST if is_write else hdrs.METH_GET, path, handle) for path in paths
        ]
        self.options[handle] = (
            RouteOptions(STORE_TIMEOUT_S, operation_class=OperationClass.WRITE)
            if is_write
            else RouteOptions(allows_patient_apps=True, operation_class=OperationClass.READ)
        )

    async def _viewer(self, request: web.Request) -> web.StreamResponse:
        require_scope(await authenticate_request(request, self._token_resolver), "r", "ImagingStudy")
        return web.json_response({"url": self._viewer_url}, headers=PRIVATE)

    async def _loaded(self) -> Handlers | None:
        if self._handlers is None:
            handlers = await asyncio.to_thread(self._load)
            self._handlers = self._handlers or handlers
        return self._handlers

    def _load(self) -> Handlers | None:
        try:
            from consilium.gateway.protocols.dicomweb.wiring import Handlers
        except ModuleNotFoundError as error:
            if str(error.name).partition(".")[0] not in ("numpy", "PIL", "pydicom"):
                raise
            return None
        return Handlers(self._services, self._store, self._cache, self._contents, self._reader)
