"""Two stores that differ only in records hidden from the asker answer drawn requests with the same bytes.

`CONSILIUM_DRAWN_REQUESTS=10000` draws more of them.
"""

from __future__ import annotations

import json
import os
from random import Random
from typing import Any

import pytest

from consilium.client.crypto.envelope import HeaderFields, SignedHeader
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records.corrections import newest_lines
from consilium.gateway.protocols.search import routes
from consilium.gateway.protocols.search.parameters import parameters
from consilium.gateway.shared.charts.assembly import assemble_chart
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.records import _chart_records
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import (
    CHAIN,
    CLINIC,
    DECISION,
    HOSPITAL,
    PATIENT,
    RECORDED_MS,
    UNTIL_MS,
    FakeCharts,
    record_id,
    served,
)

pytestmark = pytest.mark.integration

REQUESTS = int(os.environ.get("CONSILIUM_DRAWN_REQUESTS", "300"))
HIDDEN_SHARE = 0.3
PAGES = ("_count=1", "_count=5", "_summary=count", "_summary=true", "_total=accurate", "_sort=-_lastUpdated")


def store(resources: list[dict[str, Any]], hidden: set[int], *, with_hidden: bool) -> OpenChart:
    """What the asker has open of all records, some of which are hidden, or are not there at all."""
    numbers = [one for one in range(len(resources)) if with_hidden or one not in hidden]
    lines = [
        RecordLine(
            record_id(number), bytes(16), record_id("bundle", number), 0, 1, HOSPITAL, RECORDED_MS + number, b"", True
        )
        for number in numbers
    ]  # fmt: skip
    opened = []
    for number in numbers:
        if number not in hidden:
            raw = json.dumps(resources[number]).encode()
            fields = HeaderFields(resources[number]["resourceType"], "", "application/fhir+json")
            header = SignedHeader(fields, len(raw), bytes(32), bytes(64))
            opened.append((Opened(record_id(number), raw, header), DECISION))
    standing = {one.record for one in newest_lines(lines, lines)}
    arranged = assemble_chart(CHAIN, PATIENT, CLINIC, _chart_records(lines, standing, opened))
    return OpenChart(PATIENT, arranged.entries, UNTIL_MS, arranged.older)


def words_of(value: Any) -> list[str]:
    """Every text in a resource: what a search could name."""
    if isinstance(value, dict):
        return [word for one in value.values() for word in words_of(one)]
    if isinstance(value, list):
        return [word for one in value for word in words_of(one)]
    return [value] if isinstance(value, str) and 0 < len(value) < 60 else []


def drawn(random: Random, resources: list[dict[str, Any]]) -> str:
    """A request about any of the records, hidden ones too."""
    number = random.randrange(len(resources))
    resource = resources[number]
    kind, identifier = resource["resourceType"], record_id(number).hex()
    place = random.choice(
        ("{0}/{1}", "{0}/{1}/_history", "{0}/{1}/_history/1", "Binary/{1}", "search", "search", "search")
    )
    if place != "search":
        return place.format(kind, identifier)
    names = [name for name in parameters(kind) if not name.startswith("_")]
    asked = [f"patient={PATIENT.hex()}"]
    for name in random.sample(names, min(len(names), random.randint(0, 2))):
        word = random.choice([*words_of(resource), f"{kind}/{identifier}"])
        asked.append(f"{name}{random.choice(('', '', ':missing', ':not', ':text'))}={word}")
    return f"{kind}?" + "&".join([*asked, random.choice(PAGES)])


async def test_responses_are_identical_with_and_without_hidden_records(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(routes.secrets, "token_bytes", lambda size: bytes(size))
    random = Random("hidden records")
    resources = [one["resource"] for one in json.loads(generate_bundle(7, 60))["entry"]]
    told = {one for one in range(len(resources)) if resources[one]["resourceType"] != "Patient"}
    hidden = {one for one in sorted(told) if random.random() < HIDDEN_SHARE}
    assert hidden
    some, none = (FakeCharts([store(resources, hidden, with_hidden=one)]) for one in (True, False))
    statuses = set()
    async with served(some) as first, served(none) as second:
        for _ in range(REQUESTS):
            path = drawn(random, resources)
            answers = []
            for one in (first, second):
                answer, raw = await one.ask("GET", path, headers={"Host": "fhir.example"})
                named = {name: value for name, value in answer.headers.items() if name != "Date"}
                answers.append((answer.status, named, raw))
            assert answers[0] == answers[1], path
            statuses.add(answers[0][0])
    assert {200, 404} <= statuses
