"""Assemble the DICOMweb handlers. Importing this module needs the extra `imaging`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from consilium.database.imaging import ImagingStore
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.dicomweb import qido, stow, wado
from consilium.gateway.protocols.dicomweb.batches import BatchReader
from consilium.gateway.protocols.dicomweb.frames import FrameRoutes
from consilium.gateway.protocols.dicomweb.held_studies import HeldStudies
from consilium.gateway.protocols.dicomweb.patients import PatientFinder
from consilium.gateway.protocols.dicomweb.recording import StudyRecorder
from consilium.gateway.protocols.dicomweb.studies import Studies
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.files.reading import ContentReader
from consilium.gateway.shared.files.storing import ContentStore
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.store import ReviewQueue


class Handlers:
    """The handlers by the names that `routes` uses. The constructor blocks."""

    def __init__(
        self,
        services: Services,
        store: ImagingStore,
        cache: OpenCharts,
        contents: ContentStore,
        reader: ContentReader,
    ) -> None:
        journal = IntakeJournal(services.database)
        recorder = StudyRecorder(
            services.session, services.senders.writes.queue, store, contents, cache.mark_outdated
        )
        self.studies = Studies(
            services,
            store,
            PatientFinder(services, journal),
            recorder,
            reader,
            BatchReader(),
            HeldStudies(ReviewQueue(services.database)),
        )
        frame_routes = FrameRoutes(self.studies)
        self.by_name: dict[str, Callable[[web.Request, FhirRequester], Awaitable[web.StreamResponse]]] = {
            "store": partial(stow.store, self.studies),
            "search": partial(qido.search, self.studies),
            "files": partial(wado.files, self.studies),
            "metadata": partial(wado.metadata, self.studies),
            "frames": frame_routes.frames,
            "bulk data": frame_routes.bulk_data,
            "rendered": frame_routes.rendered,
        }
