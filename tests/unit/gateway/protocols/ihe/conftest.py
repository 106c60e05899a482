"""An endpoint with the IHE profiles, the real ingestion queue and the gate, on a network in memory."""

from dataclasses import replace
from unittest import mock

import pytest
from aiohttp.test_utils import TestServer

from consilium.gateway.app.server import routes_of
from consilium.gateway.protocols.bulk.match.network_match import no_institutions
from consilium.gateway.protocols.bulk.routes import matching
from consilium.gateway.protocols.bulk.routes.dependencies import RouteDependencies
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.protocols.ihe.wiring import ExchangeProfiles
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.senders import SENDERS
from consilium.gateway.protocols.search.routes import PATIENT_FINDER
from consilium.gateway.protocols.writes import routes
from consilium.gateway.protocols.writes.changes import ResourceWriter
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.shared.charts import records
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.moves.routes import RecordMoves
from consilium.gateway.workflows.staff.patient_search import StaffPatientSearch
from consilium.ingest.matching.journal import IntakeJournal
from tests.unit.gateway.protocols.writes.desk import open_desk, read_as_author


@pytest.fixture
async def desk(tmp_path):
    async with open_desk(tmp_path) as desk:
        writes, tokens, north = desk.writes, desk.endpoint.askers, desk.care.north
        ids, journal, gate = (
            SenderIds(writes),
            IntakeJournal(writes.store.database),
            Gate(LedgerLimits(north, writes.store.database)),
        )
        writer = ResourceWriter(ids, TargetFinder(ids, journal, (), gate), is_shared=False)
        exchange = ExchangeProfiles(ids, writer, gate, ())
        dependencies = RouteDependencies(tokens, writes.charts, writes.clock_ms, known_patients=journal)
        parts = (
            exchange.routes(tokens),
            StaffPatientSearch(exchange.directory, IndexBackfill(journal, north), gate, north).routes(tokens),
            RecordMoves(exchange, writes, north).routes(tokens),
            matching.routes(dependencies, no_institutions, exchange.directory.describe),
            routes.routes(tokens, ids, exchange.writer),
        )
        app = application(routes_of(tokens, writes.charts, mock.AsyncMock(), *parts), gate=gate)
        app[SENDERS], app[PATIENT_FINDER] = ids, exchange.search

        async def read_as_institution(requester, patient, wanted):
            return await read_as_author(replace(requester, session=north), patient, wanted)

        with mock.patch.object(records, "_read_own", read_as_institution):
            async with TestServer(app) as server:
                desk.log_in("source")
                yield replace(desk, endpoint=replace(desk.endpoint, url=str(server.make_url("/fhir"))))
