"""The CapabilityStatement is true in both directions: it declares all that the routes serve, and nothing else."""

import json
from urllib.parse import urlencode

import pytest
from aiohttp import web

from consilium.gateway.app import server
from consilium.gateway.protocols.rest.route_capabilities import capabilities_of
from consilium.gateway.protocols.search.parameters import parameters
from consilium.gateway.protocols.search.query import parse
from consilium.gateway.protocols.subscriptions import routes as subscriptions
from consilium.gateway.shared.core.capability import Capability, DeclaredCapabilities, statement
from tests.unit.gateway.protocols.subscriptions.desk import desk

UNDECLARABLE = {
    "/fhir/.well-known/smart-configuration": "SMART defines this discovery document.",
    "/fhir/notifications": "The websocket extension declares it.",
    "/fhir/$export/": "The response to an export gives the URLs of its status and files.",
}
"""Prefixes of the routes for which a CapabilityStatement has no interaction or operation."""
REFUSED = {
    Capability("Patient", "delete"),
    Capability("Subscription", "vread"),
    Capability("Subscription", "history-instance"),
}
"""A route matches these, but always returns an error."""
VALUES = {"date": "2020", "number": "1", "quantity": "1", "uri": "urn:a", "reference": "Patient/a"}


def capabilities_in(found):
    (rest,) = found["rest"]
    return {
        Capability(element.get("type", ""), one.get("code") or f"${one['name']}")
        for element in (rest, *rest.get("resource", ()))
        for one in (*element.get("interaction", ()), *element.get("operation", ()))
    }


def names(capabilities):
    return sorted(f"{one.type} {one.code}" for one in capabilities)


@pytest.mark.integration
async def test_the_statement_lists_exactly_what_the_routes_serve(gateway):
    published = capabilities_in(await gateway.get("metadata"))
    routed = {one for route in gateway.routes for one in capabilities_of(route)}
    assert names(capabilities_in(statement(gateway.declared, "", "")) - published) == [], "no route serves it"
    assert names(published - routed) == []
    assert names(routed - published - REFUSED) == [], "no component declares it"
    others = [one.path for one in gateway.routes if one.path.startswith("/fhir") and not capabilities_of(one)]
    assert [path for path in others if not path.startswith(tuple(UNDECLARABLE))] == []


@pytest.mark.integration
async def test_the_declared_search_parameters_are_the_accepted_ones(gateway):
    (rest,) = (await gateway.get("metadata"))["rest"]
    checked = 0
    for resource in rest["resource"]:
        if resource["type"] == "Subscription":
            continue
        assert {one["name"] for one in resource["searchParam"]} == set(parameters(resource["type"]))
        given = [
            (one["name"], VALUES.get(one["type"], "a"))
            for one in resource.get("searchParam", ())
            if one["type"] != "composite"
        ]
        given += [("_include", one) for one in resource.get("searchInclude", ())]
        given += [("_revinclude", one) for one in resource.get("searchRevInclude", ())]
        for one in given:
            assert parse(resource["type"], [one]).parameters == [one]
        checked += len(given)
    assert checked > 1_000


@pytest.mark.integration
async def test_subscription_searches_match_the_capability_statement(database, monkeypatch):
    (rest,) = statement([*server.SERVED, subscriptions.SERVED], "", "")["rest"]
    (declared,) = (one for one in rest["resource"] if one["type"] == "Subscription")
    assert (declared["versioning"], declared["readHistory"]) == ("no-version", False)
    async with desk(database, monkeypatch) as one:
        created = await one.until(await one.subscribe(), "active")
        values = {"_id": created["id"], "status": "active", "url": created["channel"]["endpoint"]}
        assert [parameter["name"] for parameter in declared["searchParam"]] == list(values)
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        for name, value in values.items():
            for query, total in ((urlencode({name: value}), 1), (f"{name}=other", 0)):
                _, posted = await one.endpoint.ask("POST", "Subscription/_search", form, query)
                found = await one.endpoint.get(f"Subscription?{query}")
                assert (found["total"], json.loads(posted)["total"]) == (total, total), query


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [
        ("POST", "/fhir", [" batch", " transaction"]),
        ("GET", "/fhir/$lists", [" $lists"]),
        ("GET", "/fhir/List/{id:[a-z]{1,64}}", ["List read"]),
        ("GET", "/fhir/{type:List|Flag}/{id}/_history/{version}", ["Flag vread", "List vread"]),
        (
            "POST",
            "/fhir/{type:(?!List(?:/|$))Li[a-z]{2,5}}/_search",
            ["Library search-type", "Linkage search-type"],
        ),
        ("GET", "/fhir/Patient/{patient}/{type:Flag}", ["Flag search-type"]),
        ("POST", "/fhir/Group/{id}/$export", ["Group $export"]),
        ("GET", "/fhir/exports/{id}", []),
        ("GET", "/smart/keys", []),
    ],
)
def test_capabilities_follow_from_the_method_and_the_url(method, path, expected):
    assert names(capabilities_of(web.route(method, path, None))) == expected


def test_a_declaration_without_a_route_is_not_published():
    declared = DeclaredCapabilities({"Flag": ("read", "delete")}, {"Flag": {"raise": "urn:a"}})
    limited = declared.limited_to({Capability("Flag", "read")})
    assert names(capabilities_in(statement([limited], "", ""))) == ["Flag read"]


def test_capability_lists_from_several_components_are_merged():
    first = DeclaredCapabilities({"Flag": ("read",)}, profiles={"Flag": ["urn:a"]}, instantiates=["urn:c"])
    second = DeclaredCapabilities(
        details={"Flag": {"supportedProfile": ["urn:a", "urn:b"], "searchInclude": []}}
    )
    found = statement([first, second], "", "")
    (flag,) = found["rest"][0]["resource"]
    assert (found["instantiates"], flag["supportedProfile"]) == (["urn:c"], ["urn:a", "urn:b"])
    assert "searchInclude" not in flag


def test_the_capability_statement_lists_every_subscription_topic():
    (rest,) = statement([*server.SERVED, subscriptions.SERVED], "", "")["rest"]
    (declared,) = (resource for resource in rest["resource"] if resource["type"] == "Subscription")
    names = {extension.get("valueCanonical", "").rpartition(":")[2] for extension in declared["extension"]}
    assert names == {"record", "result", "encounter", "appointment", "access", "consent", "task"}
