"""The REST layer applies a parameter or names it in the response, if ignoring it would widen the result."""

import json
from dataclasses import replace

import pytest

from consilium.client.operations.charts.accounting_export import instant
from consilium.config.simulated_clock import reach
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.shared.core import partial_results
from tests.conformance.gateway import TOKEN, flag
from tests.conformance.smart_gateway import fhir, smart_gateway
from tests.conformance.smart_launch_fixtures import authorize, exchange
from tests.unit.gateway.protocols.smart.hospital import BACK

pytestmark = pytest.mark.integration

LENIENT = {"Prefer": "handling=lenient"}


def versions(bundle):
    return [one["resource"]["meta"]["versionId"] for one in bundle.get("entry", ())]


def outcomes(bundle):
    return [one["resource"] for one in bundle.get("entry", ()) if one["search"]["mode"] == "outcome"]


async def test_a_history_is_filtered_by_time_and_paged(gateway):
    times_ms = []
    for number in range(3):
        await gateway.send(
            "PUT", "Flag/a", flag(gateway.patient, id="a", code={"text": str(number)}), 200 if number else 201
        )
        await gateway.record()
        times_ms.append(gateway.care.node.clock.now_ms())
        gateway.care.node.clock.wall_ms += 10_000
        await reach([gateway.care.north, gateway.tokens[TOKEN].session], gateway.care.node.clock.now_ms())
        await gateway.care.tick()
    first, second, third = (instant(one + 1_000) for one in times_ms)
    for query, expected in (
        ("", "321"),
        (f"_since={first}", "32"),
        (f"_since={third}", ""),
        (f"_at={second}", "2"),
        ("_at=1990", ""),
        ("_at=9000", "3"),
    ):
        assert versions(await gateway.get(f"Flag/a/_history?{query}")) == list(expected), query
    page = await gateway.get(f"Flag/a/_history?_count=1&_since={first}")
    rest = await gateway.get(page["link"][1]["url"].removeprefix(f"{gateway.url}/"))
    assert (page["total"], versions(page), versions(rest), len(rest["link"])) == (2, ["3"], ["2"], 1)


async def test_a_read_applies_elements_and_summary(gateway):
    await gateway.send("PUT", "Flag/a", flag(gateway.patient, id="a", category=[{"text": "Safety"}]), 201)
    for path in ("Flag/a?_elements=period", "Flag/a/_history/1?_summary=text"):
        found = await gateway.get(path)
        assert set(found) == {"resourceType", "id", "meta", "status", "code", "subject"}
        assert found["meta"]["tag"][-1]["code"] == "SUBSETTED"
    assert "category" in await gateway.get("Flag/a?_summary=false")


async def test_an_unsupported_parameter_or_format_is_named_and_changes_nothing(gateway):
    who = gateway.patient
    await gateway.send("PUT", "Flag/a", flag(who, id="a"), 201)
    changed = flag(who, id="a", status="inactive")
    for method, path, body, status, named, headers in (
        ("GET", "metadata?mode=terminology", None, 400, "terminology", {}),
        ("GET", "Flag/a?_summary=count", None, 400, "_summary", {}),
        ("GET", "Flag/a?_summary=all", None, 400, "_summary", {}),
        ("GET", "Flag/a/_history?_list=a", None, 400, "_list", {}),
        ("GET", "Flag/a/_history?_since=yesterday", None, 400, "_since", {}),
        ("GET", f"Patient/{who}/$everything?_type=Colour", None, 400, "Colour", {}),
        ("GET", f"Patient/{who}/$everything?colour=red", None, 400, "colour", {}),
        ("GET", f"Patient/{who}/$colour", None, 404, "$colour", {}),
        ("GET", "Flag/a?_format=ttl", None, 406, "ttl", {}),
        ("GET", "Flag/a", None, 406, "fhirVersion=5.0", {"Accept": "application/fhir+json; fhirVersion=5.0"}),
        ("DELETE", "Flag/a?status=inactive", None, 400, "status", {}),
        ("DELETE", "Flag/a?_format=ttl", None, 406, "ttl", {}),
        ("DELETE", f"Flag?patient={who}&colour=red", None, 400, "colour", LENIENT),
        ("DELETE", f"Patient/{who}", None, 405, "", {}),
        ("PUT", "Flag/a?identifier=b", changed, 400, "identifier", {}),
        ("PUT", "Flag/a", changed, 415, "text/turtle", {"Content-Type": "text/turtle"}),
        ("PUT", "Flag/a", changed, 415, "compress", {"Content-Encoding": "compress"}),
        (
            "PUT",
            "Flag/a",
            changed,
            415,
            "fhirVersion",
            {"Content-Type": "application/fhir+json; fhirVersion=5.0"},
        ),
        ("PUT", "Flag/a", changed, 400, "Content-Encoding", {"Content-Encoding": "gzip"}),
    ):
        found = json.loads(await gateway.send(method, path, body, status, **headers))
        assert named in found["issue"][0]["details"]["text"], path
    assert versions(await gateway.get("Flag/a/_history")) == ["1"]


async def test_lenient_handling_reports_what_it_ignored(gateway):
    await gateway.send(
        "PUT", "Group/ward", {"resourceType": "Group", "id": "ward", "type": "person", "actual": True}, 201
    )
    who = gateway.patient
    await gateway.send("PUT", "Flag/a", flag(who, id="a"), 201)
    for path in (
        f"Flag?patient={who}&",
        f"Flag?patient={who}&_summary=count&",
        f"Patient/{who}/$everything?",
        f"DocumentReference/$docref?patient={who}&",
        "Group/ward/$everything?",
        "Subscription?",
    ):
        assert "colour" in json.dumps(outcomes(await gateway.get(f"{path}colour=red", **LENIENT))), path
    history = await gateway.get("Flag/a/_history?colour=red&_count=5", **LENIENT)
    assert history["link"][0]["url"].endswith("/_history?_count=5")


async def test_a_client_can_register_to_get_the_partial_results_warning_as_a_tag(gateway):
    who = gateway.patient
    await gateway.send("POST", "Flag", flag(who), 201)
    gateway.tokens["tags"] = replace(gateway.tokens[TOKEN], outcome_as_tag=True)
    for path in (f"Flag?patient={who}", f"Condition?patient={who}", f"Patient/{who}/$everything"):
        usual, tagged = await gateway.get(path), await gateway.get(path, Authorization="Bearer tags")
        assert partial_results.outcome() in outcomes(usual)
        assert "meta" not in usual
        assert partial_results.outcome() not in outcomes(tagged)
        assert tagged["meta"]["tag"] == [partial_results.TAG]
        assert tagged.get("entry", []) == usual["entry"][:-1]


async def test_only_a_client_that_registered_for_it_gets_the_partial_results_warning_as_a_tag(
    database, tmp_path
):
    async with smart_gateway(database, tmp_path) as north:
        for name, as_tag in (("flattening", True), ("ordinary", False)):
            north.clients.add(Client(name, name, (BACK,), outcome_as_tag=as_tag))
            _, tokens = await exchange(north, await authorize(north, name, "user/*.rs"), client_id=name)
            found = await fhir(north, tokens, f"Flag?patient={north.care.petra.identity.hex()}")
            assert found.get("meta") == ({"tag": [partial_results.TAG]} if as_tag else None)
            assert outcomes(found) == ([] if as_tag else [partial_results.outcome()])


def test_the_missing_records_warning_stays_a_bundle_entry_instead_of_becoming_a_tag():
    bundle = {"entry": [partial_results.missing_entry(), partial_results.entry()]}
    assert partial_results.as_tag(bundle)["entry"] == [partial_results.missing_entry()]
