"""The records that a search decrypts, and the lookups that a read needs."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import accesses_of
from consilium.client.operations.records import records as recording
from consilium.contracts.access.consent import Provision
from consilium.gateway.protocols.writes.store import WriteStore
from consilium.gateway.shared.charts import records as chart_records
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import HEADER, code_of, staff
from tests.unit.gateway.protocols.writes.desk import Desk, entry, open_desk, person, read_as_author

pytestmark = pytest.mark.integration

MOTHER, FATHER = (f"urn:uuid:00000000-0000-4000-8000-00000000000{number}" for number in (1, 2))


@pytest.fixture
async def desk(tmp_path: Path) -> AsyncIterator[Desk]:
    async with open_desk(tmp_path) as desk:
        yield desk


class Decryptions:
    """Replaces the local read, and lists the types of the records that it decrypts."""

    def __init__(self) -> None:
        self._types: list[str] = []

    async def __call__(self, *arguments: Any) -> Any:
        opened = await read_as_author(*arguments)
        self._types += [record.header.fields.resource_type for record in opened]
        return opened

    def take(self) -> list[str]:
        types, self._types = sorted(self._types), []
        return types


async def write_chart(desk: Desk) -> None:
    """Record Conditions that refer to other resources by URN, by id and by identifier, and correct one target."""
    subject = {"reference": f"Patient/{desk.who}"}
    visit = {"resourceType": "Encounter", "status": "planned", "class": {"code": "AMB"}, "subject": subject}
    relative = {"resourceType": "RelatedPerson", "patient": subject}
    doctor = {"resourceType": "Practitioner", "identifier": [{"system": "urn:oid:2.999.9", "value": "7"}]}

    def condition(name: str, **references: str) -> dict[str, Any]:
        targets = {element: {"reference": reference} for element, reference in references.items()}
        return {"resourceType": "Condition", "code": {"text": name}, "subject": subject, **targets}

    await desk.bundle(
        "transaction",
        entry("POST", "RelatedPerson", {**relative, "gender": "female"}, MOTHER),
        entry("POST", "RelatedPerson", {**relative, "gender": "male"}, FATHER),
        entry("PUT", "Encounter/e2", {**visit, "id": "e2"}),
        entry("PUT", "Encounter/e1", {**visit, "id": "e1", "status": "arrived"}),
        entry("POST", "Practitioner", doctor),
        entry("POST", "Condition", condition("Asthma", asserter=MOTHER)),
        entry("POST", "Condition", condition("Gout", encounter="Encounter/e1")),
        entry("POST", "Condition", condition("Mumps", recorder="Practitioner?identifier=urn:oid:2.999.9|7")),
        *(entry("POST", "Observation", desk.pulse(beats)) for beats in range(60, 64)),
    )
    await desk.record()
    await desk.put({**visit, "id": "e1", "status": "finished"}, 200)
    await desk.record()


async def test_a_first_search_decrypts_only_its_type_and_gives_the_same_results(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    await write_chart(desk)
    charts, decryptions = desk.writes.charts, Decryptions()
    conditions, pulses = f"Condition?patient={desk.who}", f"Observation?patient={desk.who}"
    searches = [
        conditions,
        pulses,
        f"{conditions}&_include=Condition:encounter",
        f"{conditions}&encounter.status=finished",
        f"Encounter?patient={desk.who}&_revinclude=Condition:encounter",
        f"Provenance?patient={desk.who}",
    ]
    expected = {search: await desk.endpoint.get(search) for search in searches}
    pulse = expected[pulses]["entry"][0]["resource"]
    assert [expected[search]["total"] for search in searches[:5]] == [3, 4, 3, 1, 2]

    monkeypatch.setattr(chart_records, "RECORDS_MIN", 1)
    with mock.patch.object(chart_records, "_read_own", decryptions):
        for search in searches:
            charts.close_all()
            assert await desk.endpoint.get(search) == expected[search]

        charts.close_all()
        decryptions.take()
        await desk.search(conditions)
        assert decryptions.take() == ["Condition"] * 3 + ["Encounter"] * 2 + ["Practitioner", "RelatedPerson"]
        await desk.search(conditions)
        assert decryptions.take() == []
        with mock.patch.object(chart_records, "records_of", side_effect=Refused("rpc.unreachable")):
            await desk.send("GET", pulses, None, 503)  # An outage must not look like an empty result.
        assert await desk.endpoint.get(pulses) == expected[pulses]
        assert decryptions.take() == ["Encounter"] + ["Observation"] * 4 + ["RelatedPerson"]

        # A request that names no patient also finds the deferred records.
        for path, result in ((f"Observation/{pulse['id']}", pulse), ("Observation?_summary=count", 4)):
            charts.close_all()
            await desk.search(conditions)
            response = await desk.endpoint.get(path)
            assert response.get("total", response) == result

        # The journal does not know the type of a record that was written without the gateway.
        content = b'{"resourceType":"Condition","subject":{"reference":"Patient/%s"}}' % desk.who.encode()
        await recording.import_records(desk.care.north, desk.patient, [recording.Payload(content, HEADER)])
        await desk.care.catch_up()
        charts.close_all()
        assert len(await desk.search(conditions)) == 4


async def test_reading_an_open_chart_needs_one_lookup_and_still_finds_new_writes(desk: Desk) -> None:
    _, pulse = await desk.send("POST", "Observation", desk.pulse(61), 201)
    path, search = f"Observation/{pulse['id']}", f"Observation?patient={desk.who}"
    store = desk.writes.store
    with mock.patch.object(store, "sweep"):  # The accepted version stays for five minutes.
        await desk.record()
    await desk.search(search)

    spy = mock.Mock(wraps=store, spec=WriteStore)
    with mock.patch.object(desk.writes, "store", spy), mock.patch.object(desk.writes, "queue", None):
        assert (await desk.endpoint.get(path))["valueInteger"] == 61
        assert len(await desk.search(search)) == 1
    assert [call[0] for call in spy.method_calls] == ["versions_of", "version_keys_in"]

    await desk.put({**pulse, "valueInteger": 62}, 200)
    assert (await desk.endpoint.get(path))["valueInteger"] == 62
    assert [match["valueInteger"] for match in await desk.search(search)] == [62]


async def test_a_first_summary_and_a_name_list_no_other_record(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    await write_chart(desk)
    await desk.put(person("nora", "77"))
    await desk.record()
    summary = f"Patient/{desk.who}/$everything?_type=Condition,AllergyIntolerance"
    expected = await desk.endpoint.get(summary)
    desk.writes.charts.close_all()
    monkeypatch.setattr(chart_records, "RECORDS_MIN", 1)
    monkeypatch.setattr(chart_records, "records_of", mock.Mock(side_effect=AssertionError))
    decryptions = Decryptions()
    with mock.patch.object(chart_records, "_read_own", decryptions):
        assert await desk.endpoint.get(summary) == expected
        assert decryptions.take() == ["Condition"] * 3 + ["Encounter"] * 2 + ["Practitioner", "RelatedPerson"]

        journal, nora = (
            IntakeJournal(desk.writes.store.database),
            bytes.fromhex(await desk.chart_id("Patient", "nora")),
        )
        with mock.patch.object(journal, "recorded", side_effect=AssertionError):
            record_ids = journal.patient_records(nora)
        requester = desk.endpoint.askers.one
        chart = await chart_records.read_own_records(requester, nora, desk.writes.institution, record_ids)
        assert [entry.resource["name"][0]["family"] for entry in chart] == ["Udall"]
        assert decryptions.take() == ["Patient"]


async def test_a_first_summary_skips_the_recent_writes_of_deferred_resources(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consilium.gateway.protocols.writes.store.SKIPPED_VERSIONS_MIN", 1)
    (_, deferred), (_, other) = [
        await desk.send("POST", "Observation", desk.pulse(beats), 201) for beats in (61, 62)
    ]
    _, versions = desk.writes.store.keys_and_versions_in(desk.patient, {deferred["id"]: "Observation"})
    assert [version.id for version in versions] == [other["id"]]


async def test_a_refused_search_of_a_long_chart_is_logged_on_the_ledger(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    await write_chart(desk)
    care = desk.care
    neighbour = await staff(care.north, "Nosy Neighbour")
    denial = Provision(0, "deny", [neighbour.identity], None, None, 0, consent.FOREVER, False)
    await consent.grant_provisions(care.patient, [denial])
    await care.catch_up()
    monkeypatch.setattr(chart_records, "RECORDS_MIN", 1)
    searcher = FhirRequester(care.session(neighbour), searched_types=frozenset({"Condition"}))
    assert await code_of(desk.writes.charts.open(searcher, desk.patient)) == "gateway.denied"
    await care.catch_up()
    assert {line.reader for line in await accesses_of(care.rpc, desk.patient)} == {neighbour.identity}
