"""The statement says exactly what is served: each of its words has a route that answers."""

from __future__ import annotations

from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from consilium.gateway.app.server import SERVED, routes_of
from consilium.gateway.bulk.wiring import BulkOperations, Hospital
from consilium.gateway.consent import routes as deciding
from consilium.gateway.consent.accounting import AccountingCache
from consilium.gateway.consent.drafts import Drafts
from consilium.gateway.core.capability import statement
from consilium.gateway.rest.app import application
from consilium.gateway.rest.responses import decode, encode
from consilium.gateway.writes import routes as writing
from consilium.ingest.validation.structure import check_resource
from tests.unit.gateway.endpoints import (
    HOSPITAL,
    PATIENT,
    RECORDED_MS,
    FakeAskers,
    FakeCharts,
    FhirEndpoint,
    chart_of,
)
from tests.unit.gateway.subscriptions.desk import subscriptions_of

pytestmark = pytest.mark.integration

ID = "0123456789abcdef0123456789abcdef"
REQUESTS = {
    "read": ("GET", "{type}/{id}"),
    "vread": ("GET", "{type}/{id}/_history/1"),
    "history-instance": ("GET", "{type}/{id}/_history"),
    "search-type": ("GET", "{type}"),
    "create": ("POST", "{type}"),
    "update": ("PUT", "{type}/ward-7"),
    "patch": ("PATCH", "{type}/{id}"),
    "delete": ("DELETE", "{type}/{id}"),
}
ELSEWHERE = {
    "delete": {"Consent": f"Consent/proposed-{ID}", "Group": "Group/ward-7", "List": "List/ward-7"},
    "update": {"Subscription": f"Subscription/{ID}"},
}


@pytest.fixture
def app(database) -> web.Application:
    """All parts, as `running.serve` puts them together."""
    askers, charts = FakeAskers(), FakeCharts([])

    async def health() -> dict[str, Any]:
        return {}

    lists = BulkOperations(Hospital(database), charts, HOSPITAL, lambda: RECORDED_MS)
    decisions = deciding.routes(askers, Drafts(database), AccountingCache())
    news = subscriptions_of(database, askers, charts)
    written = writing.routes(askers, None, None)
    return application(
        routes_of(askers, charts, health, news, decisions, lists.routes(askers, charts), written)
    )


async def is_served(app: web.Application, method: str, path: str) -> bool:
    found = await app.router.resolve(make_mocked_request(method, f"/fhir/{path}", app=app))
    return found.http_exception is None


async def test_each_word_of_the_statement_has_a_route(app: web.Application) -> None:
    (rest,) = statement(SERVED, "https://fhir.example/fhir", "2030-01-01T00:00:00.000Z")["rest"]
    missing = []
    for resource in rest["resource"]:
        name = resource["type"]
        for one in resource.get("interaction", []):
            method, path = REQUESTS[one["code"]]
            path = ELSEWHERE.get(one["code"], {}).get(name, path).format(type=name, id=ID)
            if not await is_served(app, method, path):
                missing.append(f"{method} {path}")
        for one in resource.get("operation", []):
            of = [f"{name}/{who}/" for who in (ID, 2 * ID, f"proposed-{ID}", "ward-7")]
            places = [f"{place}${one['name']}" for place in (f"{name}/", *of)]
            if not any([await is_served(app, way, place) for way in ("GET", "POST") for place in places]):
                missing.append(f"{name} ${one['name']}")
    assert missing == []


async def test_what_the_endpoint_writes_itself_is_valid(fhir_endpoint: FhirEndpoint) -> None:
    who = f"Patient/{PATIENT.hex()}"
    nobody = FakeCharts([chart_of([])])
    written = [
        await fhir_endpoint.get("metadata"),
        await fhir_endpoint.get(who),
        await fhir_endpoint.get(f"{who}/_history"),
        await fhir_endpoint.get(f"{who}/$everything"),
        await fhir_endpoint.get(f"Patient/{ID}", status=403),
        nobody.by_patient[PATIENT].entries[0].resource,
    ]
    # numbers with a fraction are checked as Decimals
    faults = [fault for one in written for fault in check_resource(decode(encode(one))).faults]
    assert faults == []
