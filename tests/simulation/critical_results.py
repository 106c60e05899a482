"""Send critical results that their ordinary recipient cannot get, and look for the person or the alarm.

Usage: `python -m tests.simulation.critical_results [NAME ...]`. It prints each scenario's result as JSON.
"""

import sys
from dataclasses import replace

from consilium import sdk
from consilium.config.layout import CONFIG_FILE
from consilium.testkit.simulation.actions import inputs, people
from tests.simulation import linked_accounts, orders
from tests.support.suites import PROJECT

ALARM = "undelivered_critical_results"


class Region(orders.Region):
    async def send(self, patient, value, hospital="North", flag="HH", **options):
        await self.world.once(inputs.register_number, hospital, patient)
        segments = [
            f"OBR|1||F{value}|{orders.POTASSIUM}|||{self.time()}{'|' * 18}F",
            f"OBX|1|NM|{orders.POTASSIUM}||{value}|mmol/L||{flag}|||F",
        ]
        person = replace(self.world.person(patient), institution=hospital)
        message = inputs.hl7_message(
            self.world, person, "ORU^R01^ORU_R01", str(segments), segments, **options
        )
        await inputs.send_message(self.world.institution(hospital), message)
        await self.wait()

    async def showing(self, value, person="North-prescriber"):
        items = (await self.world.http(person).get("/staff/inbox?limit=100")).accepted().json["items"]
        return [item for item in items if any(part["value"].startswith(value) for part in item["parts"])]

    async def only(self, value, person="North-prescriber"):
        items = await self.showing(value, person)
        assert len(items) == 1, items
        return items[0]

    async def acknowledge(self, item, person="North-prescriber"):
        path = f"/staff/inbox/{item['id']}/acknowledgement"
        (await self.world.http(person).post(path, {"version": item["version"]})).accepted()

    async def alarms(self, hospital):
        await self.wait(100)
        monitor = self.world.caller("monitor", self.world.institution(hospital))
        return (await monitor.get("/health")).json.get(ALARM, 0)

    async def review(self, hospital, *arguments):
        return await self.world.institution(hospital).command("review", *map(str, arguments))


async def a_laboratory_without_a_clinician_alarms_its_operator(region):
    patient = await region.patient(["North", "East"])
    await region.world.institution("East").start_gateway()
    await region.send(patient, "7.91", "East")
    assert await region.alarms("East") == 1
    (alarm,) = await region.review("East", "list")
    assert (alarm["kind"], alarm["accounts"]) == ("undelivered-result", [region.id(patient)]), alarm
    await region.review("East", "discard", alarm["id"], "--reason", "Dr Lee was told")
    assert await region.alarms("East") == 0


async def a_result_passes_to_a_colleague_who_may_read_it(region):
    patient = await region.patient()
    (await region.doctor("North").put(f"/staff/following/{region.id(patient)}", {})).accepted()
    await region.send(patient, "7.92")
    assert len(await region.showing("7.92")) == 1
    await region.consent(patient, "North-prescriber", "deny")
    assert await region.alarms("North") == 1
    await people.hire(region.world, "Locum", "North", "clinician")
    assert await region.alarms("North") == 0
    item = await region.only("7.92", "Locum")
    assert (item["is_responsible"], await region.showing("7.92")) == (True, []), item


async def a_doubtful_patients_result_is_shown_once_and_enters_no_chart_before_its_replay(region):
    patient = await region.patient()
    await region.send(patient, "4.1", flag="N")
    await region.send(patient, "7.93", demographics="Stranger^Otto||19330102|M")
    item = await region.only("7.93")
    assert (item["kind"], item["is_critical"], item["patient"]["id"]) == ("patient-uncertain", True, ""), item
    assert (
        "7.93"
        not in (await region.doctor("North").get(f"/fhir/Observation?patient={region.id(patient)}")).text
    )
    held = next(held for held in await region.review("North", "list") if held["id"] == item["review_item"])
    assert held["has_critical_result"], held
    await region.review(
        "North", "correct", held["id"], "--patient", region.id(patient), "--reason", "The ward confirmed it"
    )
    await region.review("North", "replay", held["id"])
    await region.wait(15)
    item = await region.only("7.93")
    assert (item["kind"], item["patient"]["id"]) == ("result", region.id(patient)), item

    await region.send(patient, "7.94", demographics="Other^Ida||19440203|F")
    item = await region.only("7.94")
    await region.review("North", "discard", item["review_item"], "--reason", "It is not our patient")
    item = await region.only("7.94")
    assert item["parts"][0]["change"] == "discarded", item
    await region.acknowledge(item)
    assert (await region.showing("7.94"), await region.alarms("North")) == ([], 0)


async def a_new_consent_announces_a_recent_critical_result(region):
    patient = await region.patient(["North"])
    session, reader = region.world.session(patient), region.world.identity("South")
    consent_id, _ = await sdk.consent.grant(session, reader, ["TREAT"], not_after_ms=sdk.consent.FOREVER)
    await region.wait(2)
    await region.follow(patient)
    await sdk.consent.revoke(session, consent_id)
    await region.send(patient, "7.95")
    assert await region.showing("7.95", "South-prescriber") == []
    await region.consent(patient, "South")
    await region.wait()
    assert len(await region.showing("7.95", "South-prescriber")) == 1


async def an_import_without_the_nodes_database_reaches_the_writer(region):
    patient = await region.patient()
    result = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"text": "Potassium"},
        "effectiveDateTime": region.now(),
        "valueQuantity": {"value": 7.96, "unit": "mmol/L"},
        "interpretation": [{"text": "Panic"}],
    }
    bundle = inputs.bundle_file(region.world, patient, "North", ("potassium", result))
    await sdk.fhir.import_bundle(
        region.world.institution("North").session, region.world.wallets[patient], bundle
    )
    await region.wait()
    assert [item["is_critical"] for item in await region.showing("7.96")] == [True]


async def an_adopted_limit_makes_an_unflagged_result_critical_in_every_view(region):
    patient, north = await region.patient(), region.world.institution("North")
    with (north.folder / CONFIG_FILE).open("a") as settings:
        settings.write(f"\n{(PROJECT / 'deploy' / 'critical-limits.toml').read_text()}")
    await region.restart("North")
    for value in ("4.97", "7.97"):
        await region.send(patient, value, flag="")
    item = await region.only("7.97")
    assert (item["is_critical"], item["parts"][0]["flag"], await region.showing("4.97")) == (
        True,
        "above-limit",
        [],
    )
    assert (await region.portal_chart(patient))["result_flags"] == {
        item["parts"][0]["record"]: ["above-limit"]
    }
    summary = (await region.doctor("North").get(f"/fhir/Patient/{region.id(patient)}/$summary")).accepted()
    assert "critically high by this institution" in summary.text, summary.text


async def a_critical_preliminary_result_after_a_final_one_is_shown_until_that_one_is_erased(region):
    for status, first_value, value in (("X", "", "7.98"), ("F", "4.1", "7.99")):
        patient, collected = await region.patient(), region.time()
        for sent_status, sent_value, flag in ((status, first_value, ""), *[("P", value, "HH")] * 2):
            result = f"OBX|1|NM|{orders.POTASSIUM}||{sent_value}|mmol/L||{flag}|||{sent_status}"
            await region.report(patient, patient, sent_status, result, collected=collected)
        item = await region.only(value)
        assert (item["is_critical"], item["patient"]["id"]) == (True, region.id(patient)), item
    chart = (await region.doctor("North").get(f"/fhir/Observation?patient={region.id(patient)}")).json
    (final,) = (entry["resource"] for entry in chart["entry"] if "valueQuantity" in entry["resource"])
    assert final["valueQuantity"]["value"] == 4.1
    await sdk.erasure.request(
        region.world.session(patient), "consent-withdrawn", record_ids=[bytes.fromhex(final["id"])]
    )
    await region.come_to_rest()
    assert await region.showing(value) == []


async def the_ranked_list_pages_after_ranking_and_hides_what_a_patient_has_blocked(region):
    patients, doctor = [await region.patient() for _ in range(3)], region.doctor("North")
    for patient, value, flag in zip(patients, ("6.71", "5.62", "4.13"), ("HH", "H", "N"), strict=True):
        (await doctor.put(f"/staff/following/{region.id(patient)}", {})).accepted()
        await region.send(patient, value, flag=flag)

    async def ranked(query):
        return (await doctor.get(f"/staff/inbox?order=danger&{query}")).accepted().json

    whole = await ranked("limit=100")
    ranks = {item["parts"][0]["value"][:4]: item["rank"] for item in whole["items"]}
    assert [ranks[value] for value in ranks if value in ("6.71", "5.62", "4.13")] == [
        "critical",
        "abnormal",
        "normal",
    ]
    assert (await doctor.get("/staff/inbox/counts")).json["ranks"] == whole["totals"]
    pages = [await ranked("limit=1")]
    while pages[-1]["next"]:
        pages.append(await ranked(f"limit=1&cursor={pages[-1]['next']}"))
    assert [page["items"][0] for page in pages] == whole["items"]
    assert [sum(page["left_out"].values()) for page in pages] == [*reversed(range(len(pages)))]
    (found,) = (await ranked("search=5.62"))["items"]
    assert (await ranked(f"search={found['patient']['name'].split()[-1]}+5.62"))["items"] == [found]
    assert (await ranked("search=5.62&rank=normal"))["items"] == []
    assert (await ranked("search=5.62&kind=letter,discharge"))["items"] == []
    for query in ("order=danger&state=done", "search=5.62", "order=danger&rank=high"):
        assert (await doctor.get(f"/staff/inbox?{query}")).status == 400
    await region.consent(patients[1], "North-prescriber", "deny")
    await region.wait()
    blocked = await ranked("search=5.62")
    assert (blocked["items"], sum(blocked["totals"].values())) == ([], 0), blocked


SCENARIOS = (
    a_critical_preliminary_result_after_a_final_one_is_shown_until_that_one_is_erased,
    a_laboratory_without_a_clinician_alarms_its_operator,
    a_result_passes_to_a_colleague_who_may_read_it,
    a_doubtful_patients_result_is_shown_once_and_enters_no_chart_before_its_replay,
    a_new_consent_announces_a_recent_critical_result,
    an_import_without_the_nodes_database_reaches_the_writer,
    an_adopted_limit_makes_an_unflagged_result_critical_in_every_view,
    the_ranked_list_pages_after_ranking_and_hides_what_a_patient_has_blocked,
)

if __name__ == "__main__":
    prefixes = tuple(sys.argv[1:]) or ""
    linked_accounts.main(
        [scenario for scenario in SCENARIOS if scenario.__name__.startswith(prefixes)], Region
    )
