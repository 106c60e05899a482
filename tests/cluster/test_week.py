"""A week in a hospital, as its staff types it: who arrives, who writes, who reads, and who is seen reading.

The city's hospital has never met Ada, who has been a patient in the north for years. The laboratory and a stranger know
her id, and nothing else.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

CITY, NORTH, LABORATORY, STRANGER = range(4)
MRN = "https://{}.example/mrn"
SSN = "536-22-8143"


class Week:
    """The people and what they have in their hands."""

    def __init__(self, desk: Desk) -> None:
        self.desk = desk
        self.run = desk.run
        self.ada = ""

    def file(self, name: str, patient: dict[str, Any], *resources: dict[str, Any]) -> str:
        """An export of somebody's chart."""
        url = "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-000000000001"
        about = [
            {
                **one,
                "patient" if one["resourceType"] == "AllergyIntolerance" else "subject": {"reference": url},
            }
            for one in resources
        ]
        entries = [
            {"fullUrl": url, "resource": patient, "request": {"method": "POST", "url": "Patient"}},
            *({"resource": one, "request": {"method": "POST", "url": one["resourceType"]}} for one in about),
        ]
        path = self.desk.folder / f"{name}.json"
        path.write_text(json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}))
        return str(path)

    async def bring(self, file: str, home: int, *how: str) -> Any:
        (taken,) = await self.run("records", "import", file, "--node", self.desk.node(home), *how)
        return taken

    async def chart(self, out: str, *how: str) -> list[tuple[str, bool]]:
        """What is read of Ada's chart: what each record says, and whether it is confirmed, in the order shown."""
        read = ("records", "read", *how, "--patient", self.ada, "--out", self.desk.file(out))
        await self.run(*read)
        index = json.loads((self.desk.folder / out / "index.json").read_text())
        return [
            (self._says(self.desk.folder / out / one["file"]), one["confirmed"])
            for one in index
            if one["resource_type"] not in ("Patient", "Provenance")
        ]

    def _says(self, path: Path) -> str:
        return str(json.loads(path.read_text())["code"]["text"])


def person(place: str, number: str, name: str, born: str, **more: Any) -> dict[str, Any]:
    """A Patient with a record number of one hospital."""
    family, *given = reversed(name.split())
    identifiers = [{"type": {"text": "MRN"}, "system": MRN.format(place), "value": number}]
    return {
        "resourceType": "Patient",
        "identifier": [*identifiers, *more.pop("also", [])],
        "name": [{"family": family, "given": given[::-1]}],
        "birthDate": born,
        **more,
    }


def says(kind: str, text: str) -> dict[str, Any]:
    """A resource that says one thing."""
    made: dict[str, Any] = {"resourceType": kind, "code": {"text": text}}
    return made | ({"status": "final"} if kind == "Observation" else {})


ADA = person(
    "north",
    "N-4711",
    "Ada Northfield",
    "1961-05-04",
    also=[{"system": "http://hl7.org/fhir/sid/us-ssn", "value": SSN}],
)


async def test_a_week_of_hospital_workflows_runs_end_to_end(tmp_path: Path) -> None:
    async with LocalCluster(nodes=4) as cluster:
        week = Week(Desk(cluster, tmp_path))
        await years_ago_ada_was_enrolled_in_the_north(week)
        await monday_an_unknown_woman_arrives_unconscious(week)
        await cluster.pass_time(days=1)
        await tuesday_the_laboratory_reports_after_her_discharge(week)
        await cluster.pass_time(days=1)
        await wednesday_a_stranger_writes_nonsense(week)
        await thursday_a_newborn_gets_her_name(week)
        await friday_two_accounts_are_linked_and_parted(week)
        await saturday_a_curious_colleague_is_seen(week)


async def years_ago_ada_was_enrolled_in_the_north(week: Week) -> None:
    desk = week.desk
    await week.run("keys", "create", "--out", desk.file("ada.wallet"), "--role", "patient")
    file = week.file("ada", ADA, says("AllergyIntolerance", "Penicillin"))
    wallet = ("--patient-wallet", desk.file("ada.wallet"), "--found-by-number", "patient")
    taken = await week.bring(file, NORTH, *wallet)
    assert taken["found_by"] == ["us-ssn"]
    week.ada = taken["patient"]


async def monday_an_unknown_woman_arrives_unconscious(week: Week) -> None:
    """Her purse has a card with her number. Two licensed persons open her chart, and record what they did."""
    desk = week.desk
    (desk.folder / "typed").write_text(f"us-ssn: {SSN}")
    found = await week.run("patients", "find", "--node", desk.node(CITY), "--file", desk.file("typed"))
    assert [one["patient"] for one in found["patients"]] == [week.ada]

    for name in ("lee", "kim"):
        who = await desk.person(name, "practitioner", CITY)
        issue = ("credentials", "issue", "--node", desk.node(STRANGER), "--subject", who, "--until", "1y")
        await week.run(*issue, "--holder-wallet", desk.file(f"{name}.wallet"))
    declare = ("emergency", "declare", *desk.by("lee", CITY), "--patient", week.ada)
    await week.run(
        *(*declare, "--reason", "danger-to-life", "--until", "2h"),
        *("--second-wallet", desk.file("kim.wallet")),
    )
    chart = await week.chart("emergency", *desk.by("lee", CITY), "--purpose", "BTG")
    assert chart == [("Penicillin", True)]

    city = person("city", "C-1", "Ada Northfield", "1961-05-04")
    treated = week.file("emergency", city, says("Condition", "Fracture of the skull"))
    taken = await week.bring(treated, CITY, "--patient", week.ada, "--wallet", desk.file("lee.wallet"))
    assert (taken["patient"], taken["notes"]) == (week.ada, [])


async def tuesday_the_laboratory_reports_after_her_discharge(week: Week) -> None:
    """The hospital ordered it. The emergency is over, and who treats her reads the result."""
    desk = week.desk
    laboratory = (await desk.cluster.clients[LABORATORY].status())["institution"]
    order = ("records", "order", "--node", desk.node(CITY), "--patient", week.ada, "--author", laboratory)
    await week.run(*order, "--until", "30d")
    report = week.file(
        "report", person("lab", "L-9", "A. Northfield", "1961-05-04"), says("Observation", "Potassium")
    )
    taken = await week.bring(report, LABORATORY, "--patient", week.ada)
    assert taken["notes"] == []

    treat = ("treatment", "attest", "--node", desk.node(CITY), "--patient", week.ada, "--until", "7d")
    await week.run(*treat, "--second-wallet", desk.file("ada.wallet"))
    chart = await week.chart("treatment", *desk.by("lee", CITY))
    assert sorted(chart) == [("Fracture of the skull", True), ("Penicillin", True), ("Potassium", True)]


async def wednesday_a_stranger_writes_nonsense(week: Week) -> None:
    """It is kept, marked and shown last. Ada is told and hides it, and its author learns that."""
    desk = week.desk
    nonsense = week.file("nonsense", ADA, says("AllergyIntolerance", "No known allergies"))
    taken = await week.bring(nonsense, STRANGER, "--patient", week.ada)
    assert "not confirmed" in taken["notes"][0]
    chart = await week.chart("nonsense", *desk.by("lee", CITY))
    assert chart[-1] == ("No known allergies", False)
    assert ("Penicillin", True) in chart

    told = await week.run("emergency", "notices", "--node", desk.node(CITY), "--patient", week.ada)
    assert "writing.unfounded" in {one["kind"] for one in told}
    await week.run("records", "hide", taken["records"][-1], *desk.by("ada", NORTH))
    stranger = (await desk.cluster.clients[STRANGER].status())["institution"]
    told = await week.run("emergency", "notices", "--node", desk.node(STRANGER), "--patient", stranger)
    assert "writing.hidden" in {one["kind"] for one in told}
    chart = await week.chart("hidden", *desk.by("lee", CITY))
    assert ("No known allergies", False) not in chart


async def thursday_a_newborn_gets_her_name(week: Week) -> None:
    """Until then she is "Baby Girl". What her chart says of her mother is her mother's secret."""
    desk = week.desk
    patients = ("--patients", desk.file("patients"))
    baby = person("city", "C-77", "Baby Girl Smith", "2026-12-20", gender="female")
    born = week.file("baby", baby, says("Condition", "Newborn affected by maternal HIV infection"))
    first = await week.bring(born, CITY, *patients)
    assert first["sensitive"] == 1

    named = {**baby, "name": [{"family": "Smith", "given": ["Mia"]}]}
    registration = await week.bring(
        week.file("name", named), CITY, *patients
    )  # A result never renames a chart.
    later = await week.bring(week.file("mia", named, says("Observation", "Body weight")), CITY, *patients)
    assert later["patient"] == registration["patient"] == first["patient"]
    assert "Patient.name" in registration["notes"][0]


async def friday_two_accounts_are_linked_and_parted(week: Week) -> None:
    """Somebody wrote down an unknown woman on Monday, before Ada was found. It was the woman in the next bed."""
    desk = week.desk
    unknown = week.file("unknown", {"resourceType": "Patient"}, says("Observation", "Heart rate"))
    taken = await week.bring(unknown, CITY, "--patients", desk.file("unknown"))
    kept = desk.file(f"unknown/{taken['patient']}")
    both = ("--wallet", desk.file("ada.wallet"), "--kept-wallet", kept)
    await week.run("patients", "link", "--node", desk.node(CITY), *both, "--reason", "same ambulance")
    (known,) = await week.run("patients", "links", *desk.by("ada", CITY))
    assert (known["account"], known["standing"]) == (taken["patient"], "linked")

    # Ada's blood pressure went into the wrong chart meanwhile. Parting the two asks whose it is.
    pressure = week.file("pressure", {"resourceType": "Patient"}, says("Observation", "Blood pressure"))
    there = ("--patients", desk.file("unknown"), "--patient", taken["patient"])
    new = await week.bring(pressure, CITY, *there)
    part = ("patients", "unlink", *desk.by("ada", CITY), "--linked-wallet", kept)
    await desk.refused("links.unanswered", *part)
    (desk.folder / "answers").write_text(json.dumps({new["bundle"]: "moves"}))
    parted = await week.run(*part, "--answers", desk.file("answers"))
    assert {(one["patient"], one["outcome"]) for one in parted["moved"]} == {(week.ada, "carried-out")}
    assert await week.run("patients", "links", *desk.by("ada", CITY)) == []


async def saturday_a_curious_colleague_is_seen(week: Week) -> None:
    """He treats nobody that day. The hospital's own records open at once, and Ada sees who looked, and when."""
    desk = week.desk
    mel = await desk.person("mel", "practitioner", CITY)
    own = await week.chart("own", *desk.by("mel", CITY), "--own")
    assert sorted(own) == [("Blood pressure", True), ("Fracture of the skull", True)]
    await desk.cluster.pass_time(hours=1)

    accounting = await week.run("access", "accounting", *desk.by("ada", CITY))
    (look,) = accounting["own_readings"]
    assert (look["reader"], look["purpose"]) == (mel, "TREAT")
