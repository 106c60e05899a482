"""Two hospitals that already have patients vote for sharing, and their operators use every command for it."""

import asyncio
import json
from functools import partial

import pytest

from tests.installed.hospitals import MIRELA, Patient, founded_hospitals
from tests.installed.installation import eventually, send_over_mllp
from tests.support.opt_out import OPT_OUT, TERMINOLOGY
from tests.support.running import preloaded

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(900)]

GRETA = Patient("Greta", "Okonkwo", "19850611", "536-20-2214", "A20")
ILSE = Patient("Ilse", "Vandermolen", "19610914", "", "A30")
NOREEN = Patient("Noreen", "Castellan", "19500723", "412-33-7068", "A40")
ALLERGIES = {MIRELA: "Penicillin", GRETA: "Latex", ILSE: "Aspirin", NOREEN: "Iodine"}
SENDER_PROFILE = '\n[[intake.hl7_senders]]\napplication = "HIS"\nopt_out_when = ["CON-11=X"]\n'
RESCINDED = "CON|1|001^Release of information^HL70496|F1|||||||W|X\n"
EVERYBODY = OPT_OUT | {
    "policyRule": {"coding": [{"system": f"{TERMINOLOGY}/v3-ActCode", "code": "OPTIN"}]},
    "provision": {
        "type": "permit",
        "period": {"end": "2099-12-31"},
        "purpose": [{"system": f"{TERMINOLOGY}/v3-ActReason", "code": "TREAT"}],
        "securityLabel": [{"system": "urn:consilium:record-class", "code": "general"}],
    },
}
BUSY_MACHINE_FINDINGS = {"disk.slow", "store.full"}


class Pair:
    """St. Anna knows each patient's allergy, and North reads it. `accounts` has her account at each of them."""

    def __init__(self, st_anna, north):
        self.st_anna, self.north, self.accounts = st_anna, north, {}

    async def admit(self, patient):
        self.accounts[patient] = (
            await self.st_anna.admit(patient, ALLERGIES[patient]),
            await self.north.admit(patient),
        )

    async def wait_until_shared(self, patient):
        await self.north.wait_for_allergies(self.accounts[patient][1], ALLERGIES[patient])

    async def wait_until_refused(self, patient):
        account, account_at_north = self.accounts[patient]
        await self.north.wait_for_choice(account_at_north, "refused")
        await self.north.wait_for_allergies(account_at_north)
        assert await self.st_anna.allergies(account) == [ALLERGIES[patient]]

    def consent(self, patient, resource):
        return resource | {"patient": {"reference": f"Patient/{self.accounts[patient][0]}"}}

    async def post(self, patient, resource):
        url = f"{self.st_anna.fhir}/Consent"
        async with self.st_anna.doctor.post(url, json=self.consent(patient, resource)) as response:
            assert response.status in (201, 202), await response.text()
            assert (await response.json())["status"] == "active"


async def vote_for_opt_in(st_anna, north):
    with (st_anna.folder / "network.toml").open("a") as founders_file:
        founders_file.write('sharing = "opt-in"\n')
    (waiting,) = (await st_anna.terminal.consilium("plan member.toml"))["waiting"]
    assert (waiting["for"], "governance sharing opt-in" in waiting["text"]) == ("vote", True)
    assert (await st_anna.run("governance sharing opt-in", status=2))["error"]["code"] == "cli.bad_value"
    tally = await st_anna.run(waiting["text"].split("`")[1].removeprefix("consilium "))
    assert (await north.run("governance vote", tally["proposal"]))["outcome"] == "accepted"
    await eventually(st_anna.apply, lambda outcome: not outcome["waiting"])
    plan = await st_anna.terminal.consilium("plan member.toml --check")
    assert (plan["changes"], plan["waiting"]) == ([], [])
    (north.folder / "number.txt").write_text(f"us-ssn:{MIRELA.national_number}")
    assert "error" not in await north.run("patients find --file number.txt")


async def import_choices_and_index(pair):
    st_anna = pair.st_anna
    sheet = "Record number;Decision;Date\r\nA20;refused;1.3.2024\r\nA30;agreed;2024-03-01\r\n"
    (st_anna.folder / "choices.csv").write_bytes(sheet.encode("utf-8-sig"))
    import_sheet = partial(st_anna.run, "sharing import choices.csv --system", st_anna.system)
    assert await import_sheet("--dry-run") == {"agreed": 1, "refused": 1, "new": 2, "dry_run": True}
    assert [(await import_sheet())["new"] for _ in range(2)] == [2, 0]
    await pair.wait_until_refused(GRETA)
    assert (await st_anna.run("sharing index --dry-run"))["dry_run"]
    counts = await st_anna.run("sharing index")
    assert (counts["refused"], counts["waiting"], counts["failed"]) == (1, 0, 0)
    assert (await st_anna.run("sharing index"))["queued"] == 0


async def review_and_undo_a_match(pair):
    st_anna, (account, other) = pair.st_anna, pair.accounts[ILSE]
    (match,) = await eventually(partial(st_anna.run, "sharing matches"))
    assert (match["patient"], match["other"]) == (account, other)
    assert await pair.north.allergies(other) == []
    accounts = f"--patient {account} --other {other}"
    await st_anna.run(f"sharing review {accounts} --same")
    await pair.wait_until_shared(ILSE)
    shown = await st_anna.run("sharing show --patient", account)
    assert (shown["decision"], shown["method"], shown["providers"][0]["account"]) == (
        "agreed",
        "import",
        other,
    )
    await st_anna.run(f"sharing undo {accounts}")
    await pair.north.wait_for_allergies(other)
    assert "error" in await st_anna.run(f"sharing review {accounts} --same", status=1)


async def agree_and_opt_out_through_the_ehr(pair):
    await pair.post(MIRELA, EVERYBODY)
    await pair.wait_until_shared(MIRELA)
    _, visits = await pair.north.get("Encounter", patient=pair.accounts[MIRELA][1])
    assert (visits["total"], "unconfirmed" in json.dumps(visits)) == (2, False)
    await pair.post(MIRELA, OPT_OUT)
    await pair.wait_until_refused(MIRELA)


async def agree_and_refuse_by_command_and_by_feed(pair):
    st_anna, (account, _) = pair.st_anna, pair.accounts[NOREEN]
    (st_anna.folder / "everybody.json").write_text(json.dumps(pair.consent(NOREEN, EVERYBODY)))
    imported = await st_anna.run(f"consent import everybody.json --wallet node/patients/{account}")
    assert (imported["decision"], await st_anna.run("consent list --patient", account)) == ("agreed", [])
    await pair.wait_until_shared(NOREEN)
    assert "MSA|AA" in await send_over_mllp(st_anna.admission(NOREEN) + RESCINDED, st_anna.mllp_port)
    await pair.wait_until_refused(NOREEN)
    assert (await st_anna.run("sharing agree --reference Binder --patient", account))["state"] == "recorded"
    await pair.wait_until_shared(NOREEN)
    await pair.north.run("sharing refuse --evidence spoken --patient", pair.accounts[NOREEN][1])
    await st_anna.wait_for_choice(account, "refused")
    await pair.wait_until_refused(NOREEN)


async def import_into_the_other_hospitals_account(pair):
    north, (account, own_account) = pair.north, pair.accounts[GRETA]
    (north.folder / "admission.hl7").write_text(north.admission(GRETA))
    result = await north.run("records import admission.hl7 --patient", account)
    assert f"account {own_account} has the same record number" in json.dumps(result)


async def test_two_hospitals_bring_their_patients_and_choices_into_the_exchange(tmp_path):
    async with founded_hospitals(
        preloaded.console_script().parent, tmp_path, 2, "", SENDER_PROFILE
    ) as hospitals:
        pair = Pair(*hospitals)
        await asyncio.gather(*map(pair.admit, ALLERGIES))
        await vote_for_opt_in(*hospitals)
        await import_choices_and_index(pair)
        await review_and_undo_a_match(pair)
        await agree_and_opt_out_through_the_ehr(pair)
        await agree_and_refuse_by_command_and_by_feed(pair)
        await import_into_the_other_hospitals_account(pair)
        report = await pair.st_anna.terminal.consilium("doctor node", status=None)
        # The undone link waits for a privacy officer, and replication needs a third hospital.
        codes = {finding["code"] for finding in report["findings"]}
        assert codes - BUSY_MACHINE_FINDINGS == {"review.items_open", "records.under_replicated"}
