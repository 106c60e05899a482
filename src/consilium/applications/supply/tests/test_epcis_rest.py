"""The EPCIS 2.0 REST bindings on a real gateway. The tests share one manufacturer's inventory."""

import json
import secrets
from urllib.parse import quote, urlencode

import pytest
import pytest_asyncio

from consilium.applications.supply import client
from consilium.applications.supply.formats import documents
from consilium.applications.supply.tests import market, papers
from consilium.applications.supply.tests.export_fixtures import valid_files
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.cases import admit
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import gateway_of
from tests.cluster.load_balancer import two_gateways as two_gateways
from tests.conftest import test_data as test_data

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

EPCIS = "/apps/supply/epcis"
MAKER, PRODUCT = "9521048", "9521048.012345"
PROCEED = {"GS1-Capture-Error-Behaviour": "proceed"}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def gateway():
    async with LocalCluster(1) as cluster:
        maker = cluster.session(0)
        issuer = await admit(cluster, Wallet.create("issuer", "institution"), ["issuer"])
        await client.accredit(issuer, MAKER, maker.identity, maker.clock_ms + 400 * DAY_MS)
        await cluster.wait_level()
        async with gateway_of(cluster, 0) as started:
            yield started


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def system(gateway):
    return await gateway.service("supply.capture", "supply.query")


def new_packs(count):
    return [market.pack(secrets.token_hex(6), PRODUCT) for _ in range(count)]


def event(step, items, minute=0, **fields):
    """Return an event of the manufacturer with a new id."""
    return market.event(minute, MAKER, step, items, **fields) | {
        "eventID": f"urn:example:{secrets.token_hex(8)}"
    }


def made(items, lot="L1"):
    ilmd = {"cbvmda:lotNumber": lot, "cbvmda:itemExpirationDate": "2035-12-31"}
    return event("commissioning", items, action="ADD", ilmd=ilmd)


async def capture(system, *events, **options):
    """Capture a document, and return its job."""
    reply = await system.post(f"{EPCIS}/capture", papers.document(*events), **options)
    assert reply.status == 202, reply.text
    job = (await system.get(reply.headers["Location"])).json
    assert job["running"] is False
    return job


def events_in(reply):
    assert reply.status == 200, reply.text
    return reply.json["epcisBody"]["queryResults"]["resultsBody"]["eventList"]


async def query(system, path="events", **parameters):
    return [one["eventID"] for one in events_in(await system.get(f"{EPCIS}/{path}?{urlencode(parameters)}"))]


def problem(reply):
    assert reply.headers["Content-Type"].startswith("application/problem+json"), reply.text
    assert reply.json["status"] == reply.status
    return reply.status, reply.json["type"].removeprefix("epcisException:"), reply.json.get("field")


async def test_a_document_is_captured_once_and_read_back(system):
    packs = new_packs(2)
    events = (made(packs), event("dispensing", packs[:1], 1))
    first, second = await capture(system, *events), await capture(system, *events)
    assert [(one["success"], one["captured"], one["known"]) for one in (first, second)] == [
        (True, 2, 0),
        (True, 0, 2),
    ]
    reply = await system.get(f"{EPCIS}/epcs/{quote(packs[0], safe='')}/events")
    assert reply.headers["GS1-EPCIS-Version"] == "2.0"
    assert documents.read(reply.body) == documents.read(papers.document(*events))
    jobs = await system.get(f"{EPCIS}/capture?perPage=1")
    assert (jobs.json, (await system.get(jobs.headers["Link"][1:].partition(">")[0])).json) == (
        [second],
        [first],
    )


async def test_rollback_records_nothing_and_proceed_records_the_valid_events(system):
    packs = new_packs(1)
    events = (made(packs), event("dispensing", packs, 1), event("dispensing", packs, 2))
    job = await capture(system, *events)
    (error,) = job["errors"]
    assert (job["success"], job["captured"], job["captureErrorBehaviour"]) == (False, 0, "rollback")
    assert (error["code"], error["field"]) == ("supply.sold_already", "eventList[2].epcList")
    assert await query(system, MATCH_epc=packs[0]) == []
    job = await capture(system, *events, headers=PROCEED)
    assert (job["success"], job["captured"], job["rejected"]) == (False, 2, 1)
    assert await query(system, MATCH_epc=packs[0]) == [one["eventID"] for one in events[:2]]


async def test_the_same_event_posted_as_json_and_as_xml_gets_the_same_event_id(system):
    (pack,) = new_packs(1)
    fields = {"@context": papers.CONTEXT, **papers.event(epcList=[pack], bizStep="storing")}
    created = await system.post(f"{EPCIS}/events", fields, content_type="application/ld+json")
    xml = papers.xml(
        "<ObjectEvent><eventTime>2026-03-02T14:00:00Z</eventTime><eventTimeZoneOffset>+00:00</eventTimeZoneOffset>"
        f"<epcList><epc>{pack}</epc></epcList><action>OBSERVE</action>"
        "<bizStep>urn:epcglobal:cbv:bizstep:storing</bizStep></ObjectEvent>"
    )
    repeated = await system.post(f"{EPCIS}/events", xml, content_type="application/xml")
    assert (created.status, repeated.status, repeated.json) == (201, 201, created.json)
    (stored,) = events_in(await system.get(created.headers["Location"]))
    assert stored["eventID"].startswith("ni:///sha-256;")
    linked = await system.get(
        created.headers["Location"], headers={"GS1-EPC-Format": "Always_GS1_Digital_Link"}
    )
    assert events_in(linked)[0]["epcList"][0].startswith("https://id.gs1.org/01/09521048")
    other = fields | {"eventID": stored["eventID"], "bizStep": "picking"}
    assert problem(await system.post(f"{EPCIS}/events", other)) == (
        409,
        "ResourceAlreadyExistsException",
        "event.eventID",
    )


async def test_queries_filter_order_and_page(system):
    packs, lot = new_packs(2), secrets.token_hex(4).upper() + "X"
    order = [{"type": "po", "bizTransaction": f"urn:example:{lot}"}]
    seen = [event("storing", packs[:1], minute, **{"example:level": minute}) for minute in (5, 3, 4)]
    events = [made(packs, lot), *seen, event("picking", packs[1:], 6, bizTransactionList=order)]
    declaration = market.wrong(events[4])
    assert (await capture(system, *events, declaration))["success"]
    ids = [one["eventID"] for one in events]
    for parameters, wanted in (
        ({"EQ_bizStep": "urn:epcglobal:cbv:bizstep:picking|commissioning"}, [0, 4, 4]),
        ({"EQ_action": "ADD", "eventType": "ObjectEvent"}, [0]),
        ({"GE_eventTime": f"{market.DAY}T01:04:00+01:00", "LT_eventTime": f"{market.DAY}T00:06:00Z"}, [1, 3]),
        ({"EQ_ILMD_cbvmda:lotNumber": lot}, [0]),
        ({"GT_https://ns.example.com/epcis/#level": "3"}, [1, 3]),
        ({"EQ_bizTransaction_po": f"urn:example:{lot}", "EXISTS_errorDeclaration": "true"}, [4]),
        (
            {"MATCH_epc": f"urn:epc:idpat:sgtin:{PRODUCT}.*", "orderBy": "eventTime", "eventCountLimit": "3"},
            [4, 4, 1],
        ),
        ({"MATCH_epc": "urn:epc:idpat:sgtin:9521001.*.*"}, []),
    ):
        assert await query(system, MATCH_anyEPC="|".join(packs), **parameters) == [
            ids[one] for one in wanted
        ], parameters
    link, pages = (
        f"{EPCIS}/epcs/{quote(packs[0], safe='')}/events?perPage=2&orderBy=eventTime&orderDirection=ASC",
        [],
    )
    while link:
        reply = await system.get(link)
        pages.append([ids.index(one["eventID"]) for one in events_in(reply)])
        link = reply.headers.get("Link", "")[1:].partition(">")[0]
    assert pages == [[0, 2], [3, 1]]
    assert len(events_in(await system.get(f"{EPCIS}/events/{quote(ids[4], safe='')}"))) == 2
    too_many = await system.get(f"{EPCIS}/events?maxEventCount=2")
    assert problem(too_many) == (413, "QueryTooLargeException", "maxEventCount")

    for resource, value in {
        "bizSteps": "picking",
        "epcs": packs[1],
        "readPoints": events[0]["readPoint"]["id"],
    }.items():
        assert value in (await system.get(f"{EPCIS}/{resource}?perPage=1000")).json["member"]
        assert (await system.get(f"{EPCIS}/{resource}/{quote(value, safe='')}")).json["member"] == ["events"]
        assert ids[4] in await query(system, f"{resource}/{quote(value, safe='')}/events", MATCH_epc=packs[1])

    definition = {"name": lot, "query": {"MATCH_epc": packs, "EQ_bizStep": ["storing"]}}
    created = await system.post(f"{EPCIS}/queries", definition)
    assert (created.status, (await system.get(f"{EPCIS}/queries")).json) == (201, [definition])
    assert await query(system, f"queries/{lot}/events") == ids[1:4]
    assert problem(await system.post(f"{EPCIS}/queries", definition | {"query": {}}))[0] == 409
    assert (await system.delete(created.headers["Location"])).status == 204
    assert problem(await system.get(created.headers["Location"]))[:2] == (404, "NoSuchNameException")


@pytest.mark.parametrize(
    "text",
    [
        "events?WD_readPoint=urn:epc:id:sgln:9521048.00001.0",
        "events?EQ_bizstep=shipping",
        "events?EQ_bizStep=shiping",
        "events?EQ_action=ADD&EQ_action=DELETE",
        "events?GE_eventTime=yesterday",
        "events?MATCH_epc=1001",
        "events?EQ_own:shelf=7",
        "events?perPage=0",
        "events?nextPageToken=abc",
        "bizSteps?EQ_action=ADD",
    ],
)
async def test_a_bad_or_unsupported_parameter_is_refused_by_name(system, text):
    name = text.partition("?")[2].partition("=")[0]
    assert problem(await system.get(f"{EPCIS}/{text}")) == (400, "QueryParameterException", name)


async def test_bad_requests_get_problem_documents(gateway, system):
    url, good = f"{EPCIS}/capture", event("storing", new_packs(1))
    invalid = await system.post(url, papers.document(good, good | {"action": "SEE"}))
    assert problem(invalid) == (400, "ValidationException", "eventList[1].action")
    assert await query(system, EQ_eventID=good["eventID"]) == []
    assert problem(await system.post(url, b"{"))[:2] == (400, "ValidationException")
    assert problem(await system.post(url, b"a,b", content_type="text/csv"))[0] == 415
    assert problem(await system.post(url, papers.document(*[papers.event(epcList=[])] * 5_001)))[:2] == (
        413,
        "CaptureLimitExceededException",
    )
    wrong_header = await system.post(
        url, papers.document(good), headers={"GS1-Capture-Error-Behaviour": "all"}
    )
    assert problem(wrong_header)[2] == "GS1-Capture-Error-Behaviour"
    for name, value in {"GS1-EPCIS-Max": "1.2", "GS1-CBV-Min": "3.0", "Accept": "application/xml"}.items():
        assert problem(await system.get(f"{EPCIS}/events", headers={name: value}))[::2] == (406, name)
    for path in ("capture/none", "events/urn:example:none", "dispositions/stolen"):
        assert problem(await system.get(f"{EPCIS}/{path}"))[:2] == (404, "NoSuchNameException")
    reader = await gateway.service("supply.query")
    assert problem(await reader.post(url, papers.document(good)))[:2] == (403, "SecurityException")
    assert problem(await gateway.anonymous.get(f"{EPCIS}/events"))[:2] == (401, "SecurityException")


async def test_discovery_lists_the_resources_methods_and_limits(system):
    assert "bizLocations" in (await system.get(f"{EPCIS}/")).json["member"]
    reply = await system.request("OPTIONS", f"{EPCIS}/capture")
    assert (reply.status, reply.headers["Allow"]) == (204, "OPTIONS, GET, POST")
    assert (reply.headers["GS1-EPCIS-Capture-Limit"], reply.headers["GS1-CBV-Max"]) == ("5000", "2.0")


async def test_the_shared_files_are_accepted_or_refused_as_their_source_says(system, test_data):
    valid, folder = valid_files(test_data), test_data / "formats/epcis"
    for name, facts in json.loads((folder / "expected.json").read_bytes())["files"].items():
        media_type = "application/xml" if name.endswith(".xml") else "application/ld+json"
        raw = (folder / name).read_bytes()
        reply = await system.post(f"{EPCIS}/capture", raw, content_type=media_type, headers=PROCEED)
        if name in valid:
            assert reply.status == 202, (name, reply.text)
            assert sum(reply.json[one] for one in ("captured", "known", "rejected")) == len(
                facts["events"]
            ), name
        else:
            assert problem(reply)[:2] == (400, "ValidationException"), name
            assert reply.json["field"], name
    everything = await system.get(f"{EPCIS}/events?perPage=1000")
    assert len(documents.read(everything.body)) == len(events_in(everything)) > 20
