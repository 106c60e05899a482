"""A ViewDefinition defines a dataset, which is de-identified and reveals no cohort."""

import csv
import json

import pytest

from consilium.applications.datasets import client
from consilium.applications.datasets.client import charts
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.tests.market import market
from consilium.applications.datasets.tests.views_fixtures import PATHS, VIEW, result
from consilium.client.operations.records import records
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"view": VIEW | {"where": [{"path": "identifier.value = '17'"}]}}, r"view, where\[0\]\.path"),
        ({"view": VIEW, "fields": ["age"]}, "fields: omit them"),
        ({"view": "Observation"}, "view, ViewDefinition: expected an object"),
    ],
)
def test_the_error_for_an_unsuitable_view_names_the_faulty_element(changes, message):
    with pytest.raises(Refused, match=message):
        documents.read_offer(json.dumps({"codes": ["HMB"], **changes}).encode())


async def test_the_view_selects_the_cohort_from_all_consenting_patients(monkeypatch):
    read = []

    async def chart_for(session, purpose, patient, real=charts.chart_for):
        read.append(patient)
        return await real(session, purpose, patient)

    monkeypatch.setattr(charts, "chart_for", chart_for)
    async with market(5) as made:
        for person, value in zip(made.people, (9.9, 5.1, 7.1, 7.2, 7.3), strict=True):
            await records.import_records(made.hospital, person.identity, [result(value)])
        await made.withdraw(made.people[0])
        offer = await made.offer(view=VIEW, fields=[])
        assert (offer.leaflet.fields, json.loads(offer.leaflet.view)) == (tuple(PATHS), VIEW)

        waiting = await made.order(offer, topics=["crime"])
        assert await code_of(client.view_rows(made.hospital, waiting.id)) == "datasets.not_possible"
        assert read == []

        order = await made.order(offer)
        parcel = await client.deliver(
            made.hospital, order.id, await client.view_rows(made.hospital, order.id)
        )
        table = (await client.accept(made.university, order.id, parcel.sealed)).decode()
    assert sorted(read) == sorted(one.identity for one in made.people[1:])
    rows = list(csv.DictReader(table.splitlines()))
    assert sorted((row["year"], row["value"]) for row in rows) == [("2025", f"7.{n}") for n in (1, 2, 3)]
    assert len({row["key"] for row in rows}) == 3
    assert "Ada" not in table
    assert "lab-17" not in table
