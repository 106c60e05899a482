"""A page learns that what it shows may be read no more, and the patient's log has nothing of its asking."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import events_of
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.session import Session
from consilium.contracts.access import accounting
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.charts import openings
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.staff import chart_status
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, network
from tests.unit.gateway.shared.charts.cache_fixtures import (
    Custodian,
    charts_of,
    fail_second_release,
    permit,
    record,
    write,
)

pytestmark = pytest.mark.integration


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as made:
        yield made


async def test_the_chart_fingerprint_changes_with_the_readable_records(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    given = await permit(care, care.petra)
    charts, asker = charts_of(care), FhirRequester(care.south)

    class Askers:
        async def asker(self, token: str) -> FhirRequester:
            return asker

    async with TestClient[Any, Any](
        TestServer(application(chart_status.ChartStatus(Askers(), charts).routes()))
    ) as http:

        async def mark() -> str:
            path = f"/staff/charts/{care.petra.identity.hex()}"
            async with http.get(path, headers={"Authorization": "Bearer dora"}) as answer:
                assert answer.status == 200
                return str((await answer.json())["mark"])

        assert await mark() == ""
        assert charts.opened(asker) == []
        await charts.open(asker, care.petra.identity)
        first = await mark()
        assert first
        charts.close_of(care.petra.identity)
        assert await mark() == ""
        await charts.open(asker, care.petra.identity)
        assert await mark() == first  # another decision, and the same records
        await record(care, care.petra, "Observation")
        await care.tick()
        charts.mark_outdated(care.petra.identity)
        await charts.open(asker, care.petra.identity)
        assert await mark() not in ("", first)
        await consent.revoke(care.patient, given)
        await care.tick()
        charts.close_of(care.petra.identity)
        assert await mark() == ""


@asynccontextmanager
async def portal(care: MemoryNetwork, charts: OpenCharts, session: Session):
    """Yield a function that opens Petra's chart as the portal does, or polls it if it gets no argument."""

    class Askers:
        async def asker(self, token: str) -> FhirRequester:
            return FhirRequester(session)

    async with TestClient(
        TestServer(application(chart_status.ChartStatus(Askers(), charts).routes()))
    ) as http:

        async def call(**body: Any) -> dict[str, Any]:
            path, headers = f"/staff/charts/{care.petra.identity.hex()}", {"Authorization": "Bearer dora"}
            async with http.request(
                "POST" if body else "GET", path, json=body or None, headers=headers
            ) as answer:
                return {"status": answer.status, **await answer.json(content_type=None)}

        yield call


async def decisions(care: MemoryNetwork) -> list[list[bool]]:
    """Return, for each request in Petra's access log, whether each of its lines was allowed."""
    events = [one.event async for one in events_of(care.rpc, [accounting.DECIDED.name], care.petra.identity)]
    return [
        [line.allow for line in codec.decode(one.data, accounting.AccessDecided, 10**6).lines]
        for one in events
    ]


async def test_the_scope_follows_the_consent_and_no_refusal_is_logged(care: MemoryNetwork) -> None:
    charts = charts_of(care)
    general = await permit(care, care.petra)
    async with portal(care, charts, care.south) as call:
        empty = await call(automated=False)
        assert empty["scope"] == {"general": "all", "sensitive": "none"}
        assert (empty["incomplete"], empty["write_basis"]) == (False, True)  # The consent is for treatment.

        await record(care, care.petra, "DocumentReference", RESTRICTED)
        charts.close_all()
        assert await call(automated=False) == empty  # Nothing reveals the restricted document.

        await record(care, care.petra)
        charts.mark_outdated(care.petra.identity)
        before = await decisions(care)
        assert [(await call())["outdated"] for _ in range(3)] == [True] * 3
        assert (await call(automated=True))["mark"] != empty["mark"]
        assert not (await call())["outdated"]
        await call(automated=True)
        assert await decisions(care) == [*before, [True]]

        class_map = await records.class_map_from(care.patient, care.petra)
        restricted = await permit(care, care.petra, compartments=[class_map.compartment(RESTRICTED)])
        opened = await call(automated=True)
        assert opened["scope"] == {"general": "all", "sensitive": "some"}
        assert await decisions(care) == [*before, [True], [True]]
        assert opened["incomplete"]  # A restricted record needs two custodians, and this network has one.

        for given in (general, restricted):
            await consent.revoke(care.patient, given)
        charts.close_of(care.petra.identity)
        ended = await call(automated=True)
        assert (ended["mark"], ended["scope"]) == ("", {"general": "none", "sensitive": "none"})
        assert not ended["write_basis"]
        assert all(all(lines) for lines in await decisions(care))

        assert await call(automated=False) == ended
        assert (await decisions(care))[-1] == [False]  # The clinician's own attempt is logged.
        assert (await call(automated="yes"))["status"] == 400


@pytest.mark.parametrize("code", ["rpc.unreachable", "custodian.disabled"])
async def test_a_partial_chart_is_reported_as_incomplete(care: MemoryNetwork, monkeypatch, code: str) -> None:
    await record(care, care.petra)
    await record(care, care.petra, "AllergyIntolerance")
    await permit(care, care.petra)
    monkeypatch.setattr("consilium.client.operations.charts.charts.SLICE_RECORDS", 1)
    fail_second_release(care, monkeypatch, code)
    async with portal(care, charts_of(care), care.south) as call:
        partial = await call(automated=False)
        assert partial["incomplete"]
        assert partial["mark"]
        whole = await call(automated=True)
        assert not whole["incomplete"]
        assert whole["mark"] != partial["mark"]


async def test_an_outage_is_not_reported_as_a_missing_consent(care: MemoryNetwork) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    care.rpc.fail["release"] = [Refused("rpc.unreachable")]
    async with portal(care, charts_of(care), care.south) as call:
        opened = await call(automated=False)
        assert (opened["mark"], opened["incomplete"], opened["scope"]["general"]) == ("", True, "all")


@pytest.mark.parametrize("code", ["vault.unknown", "custodian.no_share"])
async def test_lost_records_are_not_reported_as_an_outage(care: MemoryNetwork, code: str) -> None:
    await record(care, care.petra)
    await permit(care, care.petra)
    await care.pass_time(60_000)  # Nobody is still copying the record.
    care.rpc.fail["release"] = [Refused(code) for _ in range(20)]
    async with portal(care, charts_of(care), care.south) as call:
        chart_status = await call(automated=False)
        assert (bool(chart_status["mark"]), chart_status["incomplete"], chart_status["lost"]) == (
            True,
            True,
            True,
        )


@pytest.mark.integration
async def test_a_large_record_is_part_of_the_chart(care: MemoryNetwork) -> None:
    binary = b'{"resourceType":"Binary","contentType":"image/png","data":"%b"}' % (b"A" * 2**22)
    payload = Payload(binary, HeaderFields("Binary", "", "application/fhir+json"))
    imported = await import_records(care.north, care.petra.identity, [payload])
    await permit(care, care.petra)
    charts = charts_of(care)
    async with portal(care, charts, care.south) as call:
        opened = await call(automated=False)
    assert (opened["large"], opened["incomplete"]) == ([], False)
    chart = await charts.open(FhirRequester(care.south), care.petra.identity)
    assert tuple(entry.record for entry in chart if entry.is_listed) == imported.records


@pytest.mark.extended
async def test_the_portal_learns_that_records_are_still_arriving(care: MemoryNetwork, monkeypatch) -> None:
    monkeypatch.setattr(openings, "STAGED_RECORDS_MIN", 16)
    monkeypatch.setattr(openings, "AFTER_SUMMARY_S", 0.0)
    await write(care, ["Observation"] * 16 + ["Condition"])
    await permit(care, care.petra)
    custodian = Custodian(care)
    custodian.may_finish.clear()
    monkeypatch.setattr(care.rpc, "release", custodian)

    class Tokens:
        async def asker(self, token: str) -> FhirRequester:
            return FhirRequester(care.south)

    routes = chart_status.ChartStatus(Tokens(), charts_of(care)).routes()
    async with TestClient[Any, Any](TestServer(application(routes))) as http:

        async def progress(**headers: str) -> tuple[bool, bool]:
            path, headers = (
                f"/staff/charts/{care.petra.identity.hex()}",
                {"Authorization": "Bearer dora", **headers},
            )
            async with http.post(
                path, json={"automated": False, "summary": True}, headers=headers
            ) as response:
                status = await response.json()
            return status["incomplete"], status.get("loading", False)

        assert await progress(Prefer="wait=0") == (True, True)
        custodian.may_finish.set()
        assert await progress() == (False, False)
