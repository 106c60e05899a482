"""Granular scopes hide resources and their versions, also from subscribers and writers."""

import pytest

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.subscriptions.sources import Records
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.scoped_views import scoped_view
from tests.unit.gateway.protocols.writes.desk import PATCH, entry, open_desk

LABORATORY = "user/Observation.rs?category=laboratory"


def category(code):
    return [{"coding": [{"code": code}]}]


def version(name, number, code=None):
    resource = {"category": category(code)} if code else {}
    return Entry("Observation", name, str(number), resource, b"", b"", b"", 0, deleted=code is None)


def test_granular_scopes_show_or_hide_a_resource_based_on_its_newest_version():
    current = [version("left", 2, "survey"), version("joined", 2, "laboratory")]
    older = {
        "left": [version("left", 1, "laboratory")],
        "joined": [version("joined", 1, "survey")],
        "deleted": [version("deleted", 2), version("deleted", 1, "laboratory")],
        "hidden": [version("hidden", 2), version("hidden", 1, "survey")],
    }
    chart = OpenChart(b"", current, 0, {("Observation", name): one for name, one in older.items()})
    view = scoped_view(chart, scopes.read(LABORATORY))
    visible = {name: [one.version for one in view.versions("Observation", name)] for name in older}
    assert visible == {"left": [], "joined": ["2"], "deleted": ["2", "1"], "hidden": []}
    assert len(scoped_view(chart, scopes.read(f"{LABORATORY} user/*.rs")).entries) == 2
    assert len(scoped_view(chart, scopes.read(f"{LABORATORY} user/Observation.s")).entries) == 1


@pytest.mark.integration
async def test_granular_scopes_limit_write_responses_and_notifications_to_their_category(tmp_path):
    async with open_desk(tmp_path) as desk:
        desk.log_in("app", f"user/Observation.cud user/Patient.rs {LABORATORY}")
        for code in ("laboratory", "survey"):
            written = await desk.put(desk.pulse(id=code, category=category(code)))
            assert written["resourceType"] == ("Observation" if code == "laboratory" else "OperationOutcome")
        search = f"Observation?patient={desk.who}"
        assert [one["id"] for one in await desk.search(search)] == ["laboratory"]
        for path in ("Observation/survey", "Observation/survey/_history/1", "Observation/survey/$anchor"):
            await desk.endpoint.get(path, 404)
        await desk.record()
        assert [one["id"] for one in await desk.search(search)] == ["laboratory"]

        class Ledger:
            async def records_in(self, patient, bundle):
                return [
                    bytes.fromhex(await desk.chart_id("Observation", one)) for one in ("laboratory", "survey")
                ]

            async def readable(self, requester, wanted):
                return set(wanted)

        news = await Records(desk.writes.charts, Ledger()).news(
            desk.endpoint.askers.one, desk.patient, b"bundle"
        )
        assert [one.resource["category"] for one, _ in news] == [category("laboratory")]

        probe = [{"op": "test", "path": "/valueInteger", "value": 61}]
        await desk.send("PATCH", "Observation/survey", probe, 403, PATCH)
        await desk.send("DELETE", f"{search}&value-concept=positive", None, 403)
        await desk.put(desk.pulse(62, id="survey", category=category("survey")), 200)


@pytest.mark.integration
async def test_a_granular_read_scope_does_not_change_what_a_write_does(tmp_path):
    async with open_desk(tmp_path) as desk:
        desk.log_in("app", f"user/Observation.cud {LABORATORY}", desk.who)
        entries = [
            entry("PUT", f"Observation/{code}", desk.pulse(id=code, category=category(code)))
            for code in ("laboratory", "survey")
        ]
        response = await desk.bundle("batch", *entries, Prefer="return=representation")
        assert [(one["response"]["status"], "resource" in one) for one in response["entry"]] == [
            ("201 Created", True),
            ("201 Created", False),
        ]
        await desk.record()
        await desk.endpoint.get("Observation/laboratory/$anchor")
        await desk.endpoint.get("Observation/survey/$anchor", 404)
        # Two resources match, although the token may read only one of them.
        await desk.send("DELETE", f"Observation?patient={desk.who}", None, 412)
