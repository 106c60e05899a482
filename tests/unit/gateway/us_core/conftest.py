"""An endpoint with the chart of `requirements`, and an identical chart of another patient that must stay apart."""

import json
from dataclasses import dataclass, replace

import pytest

from consilium.gateway.protocols.bulk.routes import RouteDependencies, patient_documents
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.shared.charts.provenance import Institutions
from tests.unit.gateway.endpoints import (
    CLINIC,
    HOSPITAL,
    PATIENT,
    RECORDED_MS,
    FakeCharts,
    FhirEndpoint,
    chart_of,
    served,
    written_of,
)
from tests.unit.gateway.us_core import requirements

OTHER = b"O" * 16
INSTITUTIONS = Institutions({HOSPITAL: "St. Anna", CLINIC: "West Clinic"}, CLINIC)


@dataclass
class Client:
    """A FHIR client. `ids` maps the author's references, such as `Encounter/example`, to the endpoint's."""

    endpoint: FhirEndpoint
    ids: dict[str, str]

    def log_in(self, scope, patient=PATIENT):
        self.endpoint.askers.one = replace(
            self.endpoint.askers.one, scopes=scopes.read(scope), patient=patient
        )

    async def search(self, kind, parameters, mode="match", *, method="GET"):
        """Return the resources of one search mode from all pages."""
        http, headers, url = self.endpoint.http, self.endpoint.headers, f"{self.endpoint.url}/{kind}"
        if method == "GET":
            request = http.get(url, params=parameters, headers=headers)
        else:
            request = http.post(f"{url}/_search", data=parameters, headers=headers)
        found = []
        while request is not None:
            async with request as response:
                bundle = await response.json()
            assert (response.status, bundle.get("type")) == (200, "searchset"), bundle
            assert all(one["fullUrl"] for one in bundle["entry"])
            found += [one["resource"] for one in bundle["entry"] if one["search"]["mode"] == mode]
            links = {one["relation"]: one["url"] for one in bundle["link"]}
            request = http.get(links["next"], headers=headers) if "next" in links else None
        return found

    async def post(self, path, body, status=200, content_type="application/fhir+json"):
        data = body if isinstance(body, bytes) else json.dumps(body)
        response, raw = await self.endpoint.ask("POST", path, {"Content-Type": content_type}, data)
        assert response.status == status, raw
        return json.loads(raw)


@pytest.fixture(scope="session")
def us_core_charts():
    bundle = requirements.bundle()
    return [chart_of(bundle), chart_of(written_of(bundle, at_ms=RECORDED_MS + 1), patient=OTHER)]


@pytest.fixture
async def client(us_core_charts):
    ids = {
        f"{one.type}/{json.loads(one.original)['id']}": f"{one.type}/{one.id}" for one in us_core_charts[0]
    }

    def documents(askers, charts):
        return patient_documents.routes(RouteDependencies(askers, charts, lambda: RECORDED_MS))

    async with served(FakeCharts(us_core_charts), documents, institutions=INSTITUTIONS) as endpoint:
        await endpoint.get(f"Patient/{OTHER.hex()}")
        yield Client(endpoint, ids)
