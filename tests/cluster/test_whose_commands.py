"""Whose a file is, by command on a real cluster: two persons are two accounts, and a consent of one opens one chart."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.whose_commands_fixtures import chart

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

WARD, OTHER = 0, 1
PASSPHRASE = "a sentence of several words"
MRN = "https://hospital.example/mrn"


async def _one_consent_opens_one(desk: Desk, first: str, second: str) -> None:
    """Import two persons' files, let the first person's chart be read, and try both."""
    ward, patients = ("--node", desk.node(WARD)), desk.folder / "patients"
    one, two = await desk.run("records", "import", first, second, *ward, "--patients", str(patients))
    assert one["patient"] != two["patient"]
    wallets = {}
    for path in patients.glob("*.wallet"):
        wallets[(await desk.run("keys", "show", str(path)))["identity"]] = str(path)
    assert wallets.keys() == {one["patient"], two["patient"]}

    reader = (await desk.cluster.clients[OTHER].status())["institution"]
    await desk.run(
        *("consent", "grant", *ward, "--wallet", wallets[one["patient"]], "--grantee", reader),
        *("--class", "all", "--until", "30d"),
    )
    read = ("records", "read", "--node", desk.node(OTHER), "--custodian", str(desk.cluster.folder))
    opened = await desk.run(*read, "--patient", one["patient"], "--out", desk.file("one"))
    assert sorted(record["record"] for record in opened["records"]) == sorted(one["records"])
    denied = await desk.run(*read, "--patient", two["patient"], "--out", desk.file("two"), status=1)
    assert denied["error"]["code"] == "access.not_allowed"
    assert denied["records"] == []


async def test_two_people_with_the_same_ssn_get_separate_accounts(
    tmp_path: Path, test_data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    files = [str(test_data / "fhir-cases" / f"merge-ssn-{number}.json") for number in (1, 2)]
    async with LocalCluster(2) as cluster:
        await _one_consent_opens_one(Desk(cluster, tmp_path), *files)


async def test_a_shared_insurance_card_does_not_merge_accounts_and_unclear_matches_fail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    card = {"system": "https://insurer.example/card", "value": "W7-4711"}
    numbers = [{"type": {"text": "MRN"}, "system": MRN, "value": value} for value in ("A-1001", "A-2002")]
    async with LocalCluster(2) as cluster:
        desk = Desk(cluster, tmp_path)
        father = chart(tmp_path / "father.json", "Northfield", "1951-02-03", card, numbers[0])
        await _one_consent_opens_one(
            desk, father, chart(tmp_path / "child.json", "Southgate", "2009-11-30", card)
        )

        bring = ("records", "import")
        place = ("--node", desk.node(WARD), "--patients", desk.file("patients"))
        # One file among several has a number that is another person's: it waits for review, and the rest is imported.
        good = chart(tmp_path / "good.json", "Eastwood", "1980-01-02", numbers[1], pulse=71)
        wrong = chart(tmp_path / "wrong.json", "Westbrook", "1999-12-31", numbers[0], pulse=72)
        wallets = set((tmp_path / "patients").iterdir())
        answer = await desk.run(*bring, good, wrong, *place, status=2)
        refused, known = answer["error"], answer["imported"]
        assert [imported["file"] for imported in known] == [good]
        assert "wait in the review queue. The other records were imported." in refused["detail"]
        review = ("review", "list", "--node", desk.node(WARD))
        assert [item["kind"] for item in await desk.run(*review)] == ["identity-conflict"]
        assert refused["code"] == "bundle.person_differs"
        for told in ("wrong.json", "Patient.birthDate and Patient.name", "--confirm-person", "--patient new"):
            assert told in refused["detail"]
        for kept in ("good.json", "Westbrook", "1999", "Northfield", "1951", "A-1001"):
            assert kept not in refused["detail"]
        assert len(set((tmp_path / "patients").iterdir()) - wallets) == 1

        # Both ways out.
        (stranger,) = await desk.run(*bring, wrong, *place, "--patient", "new")
        assert await desk.run(*review) == []
        married = chart(tmp_path / "married.json", "Jones", "1951-03-02", numbers[0], pulse=73)
        await desk.refused("bundle.person_unclear", *bring, married, *place, status=2)
        await desk.refused(
            "bundle.another_patient", *bring, married, *place, "--patient", stranger["patient"], status=2
        )
        unnumbered = chart(tmp_path / "scan.json", "Eastwood", "1980-01-02", pulse=74)
        (scan,) = await desk.run(*bring, unnumbered, *place, "--patient", known[0]["patient"])
        assert (scan["patient"], scan["notes"]) == (known[0]["patient"], [])
        changed = chart(tmp_path / "changed.json", "Smith", "1981-01-02", numbers[1], pulse=75)
        await desk.refused("bundle.person_differs", *bring, changed, *place, status=2)
        (confirmed,) = await desk.run(*bring, changed, *place, "--confirm-person", "passport seen")
        assert confirmed["patient"] == known[0]["patient"]

        # Without a number it is a new patient once, not twice.
        alone = chart(tmp_path / "alone.json", "Eastwood", "1980-01-02", pulse=76)
        (first,) = await desk.run(*bring, alone, *place)
        assert "no unique medical record number" in first["notes"][0]
        await desk.refused("records.imported_before", *bring, alone, *place, status=2)
        assert (await desk.run(*bring, alone, *place, "--again"))[0]["patient"] == first["patient"]
