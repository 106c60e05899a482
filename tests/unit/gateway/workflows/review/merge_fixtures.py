"""A clinic with a gateway and two registrations of one patient."""

import json
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest import mock

import pytest
from aiohttp.test_utils import TestServer

from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.access.consent import Provision
from consilium.contracts.records.records import COMPARTMENTS, PATIENTS
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.app.server import routes_of
from consilium.gateway.protocols.bulk.match.network_match import no_institutions
from consilium.gateway.protocols.bulk.routes import matching, patient_documents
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
from consilium.gateway.shared.charts import records as chart_records
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.ledger_limits import LedgerLimits
from consilium.gateway.workflows.review.merge_routes import MergeRoutes
from consilium.gateway.workflows.staff import chart_status
from consilium.gateway.workflows.staff.patient_search import StaffPatientSearch
from consilium.ingest.matching.journal import IntakeJournal
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.protocols.writes.desk import MRN, open_desk, person, read_as_author

HIV = {"coding": [{"system": "http://snomed.info/sct", "code": "86406008"}], "text": "HIV infection"}


class Clinic:
    """A gateway at which Nora has the account `kept` with the number 100, and `retired` with the number 200."""

    def __init__(self, desk, gate):
        self.desk, self.gate, self.database = desk, gate, desk.writes.store.database
        self.kept = self.retired = ""

    async def staff(self, path, body=None, status=200):
        endpoint = replace(self.desk.endpoint, url=self.desk.endpoint.url.removesuffix("/fhir"))
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        response, raw = await endpoint.ask(method, f"staff/{path}", {}, data)
        assert response.status == status, raw
        return json.loads(raw)

    async def merge(self, status=200):
        request = {"survivor": self.kept, "retired": self.retired, "reason": "Same passport"}
        return await self.staff("merges", request, status)

    async def write(self, account, resource_type, code):
        subject = "patient" if resource_type == "AllergyIntolerance" else "subject"
        resource = {"resourceType": resource_type, "code": code, subject: {"reference": f"Patient/{account}"}}
        if resource_type == "AllergyIntolerance":
            system = "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical"
            resource["clinicalStatus"] = {"coding": [{"system": system, "code": "active"}]}
        await self.desk.send("POST", resource_type, resource, 201)
        await self.desk.record()

    async def found_by(self, number):
        """Return the accounts that the staff search, a FHIR search, $match and $ihe-pix find for a number."""
        staff_result = await self.staff("patients/_search", {"text": number})
        _, match = await self.desk.send("POST", "Patient/$match", person("asked", number), 200)
        _, raw = await self.desk.endpoint.ask("GET", f"Patient/$ihe-pix?sourceIdentifier={MRN}|{number}", {})
        references = [
            one["valueReference"] for one in json.loads(raw).get("parameter", ()) if "valueReference" in one
        ]
        return [
            [patient["id"] for patient in staff_result["patients"]],
            [patient["id"] for patient in await self.desk.search(f"Patient?identifier={MRN}|{number}")],
            [entry["resource"]["id"] for entry in match["entry"] if entry["search"]["mode"] == "match"],
            [reference["reference"][-32:] for reference in references],
        ]

    async def chart_text(self, account, operation="$everything"):
        return json.dumps(await self.desk.endpoint.get(f"Patient/{account}/{operation}"))

    async def block(self, account, actor, *, is_sensitive_only=False, category_count=1):
        care, wallets = self.desk.care, ManagedWallets(self.database)
        session = care.session(wallets.open(wallets.of_account(bytes.fromhex(account)), lambda: ""))
        compartments = (await session.state(PATIENTS, session.identity)).compartments
        sensitive = [one for one in compartments if not (await session.state(COMPARTMENTS, one)).general]
        until_ms = care.node.clock.now_ms() + 86_400_000
        denial = Provision(
            0,
            "deny",
            [actor],
            None,
            sensitive[:category_count] if is_sensitive_only else None,
            0,
            until_ms,
            False,
        )
        await consent.grant_provisions(session, [denial])
        await care.tick()
        self.gate.forget_limits([bytes.fromhex(self.kept), bytes.fromhex(self.retired)])

    async def log_in_as_lee(self):
        wallet, askers = wallet_of("lee"), self.desk.endpoint.askers
        await records.enrol(self.desk.care.north, "practitioner", wallet)
        await self.desk.care.tick()
        askers.one = replace(askers.one, session=self.desk.care.session(wallet))
        return wallet.identity


@pytest.fixture
async def clinic(tmp_path):
    async with open_clinic(tmp_path) as opened_clinic:
        yield opened_clinic


@asynccontextmanager
async def open_clinic(tmp_path, more_routes=lambda desk, directory, gate, audit: ()):
    async with open_desk(tmp_path) as desk:
        writes, tokens, north = desk.writes, desk.endpoint.askers, desk.care.north
        ids, journal = SenderIds(writes), IntakeJournal(writes.store.database)
        gate = writes._gate = Gate(LedgerLimits(north, journal.database))
        writer = ResourceWriter(ids, TargetFinder(ids, journal, (), gate), is_shared=False)
        exchange = ExchangeProfiles(ids, writer, gate, ())
        dependencies = RouteDependencies(tokens, writes.charts, writes.clock_ms, known_patients=journal)
        audit = mock.AsyncMock()
        parts = (
            more_routes(desk, exchange.directory, gate, audit),
            exchange.routes(tokens),
            StaffPatientSearch(exchange.directory, IndexBackfill(journal, north), gate, north).routes(tokens),
            MergeRoutes(tokens, exchange.directory, gate, north, audit).routes(),
            chart_status.ChartStatus(tokens, writes.charts).routes(),
            matching.routes(dependencies, no_institutions, exchange.directory.describe),
            patient_documents.routes(dependencies),
            routes.routes(tokens, ids, exchange.writer),
        )
        app = application(routes_of(tokens, writes.charts, mock.AsyncMock(), *parts), gate=gate)
        app[SENDERS], app[PATIENT_FINDER] = ids, exchange.search

        async def read_as_institution(requester, patient, wanted):
            return await read_as_author(replace(requester, session=north), patient, wanted)

        with mock.patch.object(chart_records, "_read_own", read_as_institution):
            async with TestServer(app) as server:
                desk.log_in("source")
                clinic = Clinic(
                    replace(desk, endpoint=replace(desk.endpoint, url=str(server.make_url("/fhir")))), gate
                )
                clinic.audit = audit
                for name, number in (("kept", "100"), ("retired", "200")):
                    await clinic.desk.put(person(name, number))
                    setattr(clinic, name, await clinic.desk.chart_id("Patient", name))
                await desk.record()
                desk.log_in("reader")
                yield clinic
