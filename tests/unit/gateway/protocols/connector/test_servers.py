"""What servers do at their worst, and what is said of it."""

from __future__ import annotations

import json
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from consilium.gateway.protocols.connector import http_client, search
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.wiring import ONCE_TRIES_MAX
from consilium.ledger.errors import Refused
from tests.support.servers.certificates import self_signed
from tests.support.servers.hospital_server import Hospital
from tests.unit.gateway.protocols.connector.conftest import KeepingRoad, allergy, patient

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def once(answer: Callable[[web.Request], web.StreamResponse], path: str = "/fhir/Patient", times: int = 1):
    """A fault for the first requests for an address."""
    left = [times]

    def fault(request: web.Request) -> web.StreamResponse | None:
        if request.path != path or not left[0]:
            return None
        left[0] -= 1
        return answer(request)

    return fault


@pytest.mark.parametrize(
    "answer",
    [
        lambda request: web.Response(status=429, headers={"Retry-After": "0"}),
        lambda request: web.Response(status=503, headers={"Retry-After": "Thu, 01 Jan 1970 00:00:00 GMT"}),
        lambda request: web.Response(status=500),
        lambda request: request.transport.abort() or web.Response(),
        lambda request: web.Response(status=307, headers={"Location": f"{request.path_qs}&again=1"}),
    ],
    ids=["429", "503", "500", "cut off", "redirect"],
)
async def test_a_transient_server_error_is_retried(
    hospital: Hospital, road: KeepingRoad, follow, answer
) -> None:
    hospital.put(patient())
    hospital.faults.append(once(answer))
    async with follow() as rounds:
        assert await rounds.run_cycle() == 1
        assert rounds._components.state_store.get_value("status")["trouble"] is None


async def test_an_unreachable_server_is_reported_with_its_address(
    follow, hospital: Hospital, reserved_port
) -> None:
    port = reserved_port()
    hospital.base = f"http://127.0.0.1:{port}/fhir"
    async with follow() as rounds:
        with pytest.raises(Refused, match=rf"127.0.0.1:{port}: Connection refused"):
            await rounds.run_cycle()


async def test_a_busy_server_is_reported_while_the_connector_waits(
    hospital: Hospital, road: KeepingRoad, follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    hospital.faults.append(once(lambda request: web.Response(status=429), times=99))
    async with follow() as rounds:
        with pytest.raises(Refused, match="busy"):
            await rounds.run_cycle()
        assert rounds._components.state_store.get_value("status")["trouble"]["code"] == "following.busy"


def _pages(
    next_: Callable[[int], str], entries: list[dict[str, Any]]
) -> Callable[[web.Request], web.Response]:
    number = [0]

    def answer(request: web.Request) -> web.Response:
        number[0] += 1
        link = [{"relation": "next", "url": next_(number[0])}]
        return web.Response(text=json.dumps({"resourceType": "Bundle", "link": link, "entry": entries}))

    return answer


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        (lambda request: web.Response(text="<html>"), "following.bad_answer"),
        (lambda request: web.Response(text='{"resourceType": "Patient"}'), "following.bad_answer"),
        (lambda request: web.Response(status=403), "following.denied"),
        (_pages(lambda number: "/fhir/Patient?page=2", []), "following.bad_answer"),
        (_pages(lambda number: f"/fhir/Patient?page={number}", []), "following.bad_answer"),
        (
            _pages(lambda number: f"/fhir/Patient?page={number}", [{"resource": patient()}]),
            "following.bad_answer",
        ),
        (_pages(lambda number: "https://elsewhere.example/fhir/Patient", []), "following.elsewhere"),
        (
            lambda request: web.Response(status=302, headers={"Location": "https://elsewhere.example/"}),
            "following.elsewhere",
        ),
        (
            lambda request: web.Response(status=302, headers={"Location": request.path_qs}),
            "following.bad_answer",
        ),
    ],
    ids=[
        "page",
        "other type",
        "403",
        "circle",
        "empty for ever",
        "same for ever",
        "next elsewhere",
        "elsewhere",
        "to itself",
    ],
)
async def test_a_permanent_server_error_is_raised_with_its_code(
    hospital: Hospital, follow, answer, code: str
) -> None:
    hospital.faults.append(once(answer, times=10_000))
    async with follow(types=("Patient",)) as rounds:
        with pytest.raises(Refused) as caught:
            await rounds.run_cycle()
    assert caught.value.code == code
    assert "elsewhere.example" not in " ".join(hospital.asked)


async def test_an_oversized_response_is_rejected(
    hospital: Hospital, follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_client, "RESPONSE_BYTES_MAX", 1_000)
    hospital.faults.append(once(lambda request: web.Response(text=" " * 2_000), times=99))
    async with follow(types=("Patient",)) as rounds:
        with pytest.raises(Refused, match="exceeds 1000 bytes"):
            await rounds.run_cycle()


@pytest.mark.parametrize("status", [403, 404, 500])
async def test_a_denied_resource_type_does_not_block_the_other_types(
    hospital: Hospital, road: KeepingRoad, follow, status: int
) -> None:
    hospital.put(patient())
    hospital.put(allergy("one"))
    hospital.faults.append(once(lambda request: web.Response(status=status), "/fhir/Observation", times=99))
    async with follow() as rounds:
        assert await rounds.run_cycle() == 2
        assert list(rounds._components.state_store.get_value("status")["types_left_out"]) == ["Observation"]


async def test_a_server_that_ignores_search_parameters_is_read_completely(
    hospital: Hospital, road: KeepingRoad, follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All of it each time, in its own order, and a few at a time."""
    monkeypatch.setattr(search, "PAGE_ENTRIES", 3)
    monkeypatch.setattr(search, "urlencode", lambda asked: "_count=3")
    hospital.put(patient())
    for number in range(10):
        hospital.put(allergy(f"c{number}"))
    for number in (9, 0, 5):
        hospital.put(allergy(f"c{number}", note=[{"text": "changed"}]))
    async with follow() as rounds:
        assert await rounds.run_cycle() == 11
        hospital.put(allergy("c1", note=[{"text": "changed"}]))
        assert await rounds.run_cycle() == 1


async def test_a_server_without_next_links_is_queried_until_no_new_results_arrive(
    hospital: Hospital, road: KeepingRoad, follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "PAGE_ENTRIES", 4)
    hospital.names_next = False
    hospital.put(patient())
    for number in range(20):
        hospital.put(allergy(f"c{number}"))
    async with follow() as rounds:
        assert await rounds.run_cycle() == 21
        rounds._components.state_store.set_value("compare Condition", 0.0)
        assert await rounds.run_cycle() == 0
    assert len(road.stands) == 21


@pytest.mark.parametrize("can_export", [False, True])
async def test_an_unreadable_entry_does_not_block_the_other_resources(
    hospital: Hospital, road: KeepingRoad, follow, can_export: bool
) -> None:
    hospital.can_export = can_export
    hospital.put(patient())
    hospital.now["Patient/broken"] = {"resourceType": "Patient", "meta": {"lastUpdated": hospital.time()}}
    async with follow() as rounds:
        assert await rounds.run_cycle() == 1
        assert "cannot be read" in rounds._components.state_store.get_value("status")["left_out"]["Patient"]


async def test_an_untrusted_certificate_is_reported(hospital: Hospital, follow, tmp_path: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*self_signed(tmp_path))
    runner = web.AppRunner(hospital.app())
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    hospital.base = f"https://127.0.0.1:{runner.addresses[0][1]}/fhir"
    async with follow() as rounds:
        with pytest.raises(Refused, match="untrusted"):
            await rounds.run_cycle()
    await runner.cleanup()


async def test_an_export_with_a_missing_file_is_requested_again(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.can_export = True
    hospital.put(patient())
    hospital.put(allergy("one"))
    hospital.faults.append(once(lambda request: web.Response(status=404), "/file/0/Patient"))
    async with follow() as rounds:
        with pytest.raises(Refused, match="bad_answer"):
            await rounds.run_cycle()
        await rounds.run_cycle()
    assert sorted(road.came) == ["Condition/one", "Patient/1"]
    assert len(hospital.exports) == 2


async def test_another_process_resumes_a_running_export(
    hospital: Hospital, road: KeepingRoad, follow
) -> None:
    hospital.can_export = True
    hospital.put(patient())
    hospital.faults.append(once(lambda request: web.Response(status=502), "/export/0", times=ONCE_TRIES_MAX))
    async with follow() as rounds:
        with pytest.raises(Refused, match="unreachable"):
            await rounds.run_cycle()
    async with follow() as rounds:
        assert await rounds.run_cycle() == 1
        assert await rounds.run_cycle() == 0
    assert len(hospital.exports) == 2
    assert ["_since" in one for one in hospital.asked if "$export" in one] == [False, True]


@pytest.mark.parametrize(
    "said",
    [
        {"url": "ehr.example/fhir"},
        {"url": "https://ehr.example/fhir?x=1"},
        {"url": "https://me@ehr.example/fhir"},
        {"url": "https://ehr.example/fhir", "client_id": "us"},
        {"url": "https://ehr.example/fhir", "group": "7"},
        {"url": "https://ehr.example/fhir", "opted_out": ("Patient/7",)},
    ],
)
def test_invalid_source_options_are_rejected_before_any_request(said: dict[str, Any]) -> None:
    with pytest.raises(Refused, match="bad_source"):
        Source(**said)


def test_urls_resolve_only_to_the_server_and_to_configured_hosts() -> None:
    source = Source(url="https://ehr.example/fhir/", hosts=("files.example",))
    assert source.resolve_url("Patient/7") == "https://ehr.example/fhir/Patient/7"
    assert source.resolve_url("/export/1") == "https://ehr.example/export/1"
    assert urlsplit(source.resolve_url("https://files.example/1")).netloc == "files.example"
    for address in (
        "http://files.example/1",
        "https://ehr.example:8443/",
        "http://ehr.example/fhir",
        "file:///etc/passwd",
        "//x.example",
    ):
        with pytest.raises(Refused, match="elsewhere"):
            source.resolve_url(address)
