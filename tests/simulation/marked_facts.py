"""Check that each action on a record removes exactly its markers, by every way out.

For example, Ada withholds a corrected result. South's doctor then finds neither of its values, and still finds
everything else that she found before.

Usage: `python -m tests.simulation.marked_facts SEED`. It prints the faults that it has found as JSON.
"""

import json
import sys
from random import Random
from unittest.mock import patch

from consilium import sdk
from consilium.client.operations.network.history import records_of
from consilium.client.session import new_id
from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.records.records import RECORDS
from consilium.contracts.registry import operation
from consilium.testkit.simulation import backups, remains, runner
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.markers import markers_in
from tests.simulation.linked_accounts import TERMINOLOGY
from tests.simulation.marked_chart import MarkedChart
from tests.simulation.ways_out import Reader

PATIENT, RIGHT_PATIENT = "Ada", "Bea"
PSYCHIATRY = {"security": [{"system": f"{TERMINOLOGY}/v3-ActCode", "code": "PSY"}]}
CONSENTS = {
    "North": {"compartments": "everything"},
    "South": {"compartments": "everything"},
    "East": {},
    "West": {},
}
"""North writes the chart. South may also read its originals and sensitive records, and the others have the
default consent. Only three of the four members store the records, and the fourth must still erase its copies.
"""
SAMPLE_BYTES = 48


class Trial:
    """One chart, its readers, and the markers that each of them should have lost."""

    def __init__(self, world, seed):
        self.world, self.seed, self.faults = world, seed, []
        self.chart = MarkedChart(world, PATIENT, Random(seed))
        self.lost = {hospital: set() for hospital in CONSENTS}

    async def prepare(self):
        world = self.world
        for name in ("North-writer", *(f"{hospital}-reader" for hospital in CONSENTS)):
            await people.hire(world, name, name.partition("-")[0], "clinician")
        for patient, hospitals in ((PATIENT, CONSENTS), (RIGHT_PATIENT, ["North"])):
            await people.enrol_patient(world, patient, "North")
            await world.settle()
            for hospital in hospitals:
                options = CONSENTS[hospital] | {"not_after_ms": sdk.consent.FOREVER}
                await sdk.consent.grant(
                    world.session(patient), world.identity(hospital), ["TREAT"], **options
                )
            await world.settle()
            await inputs.register_number(world, "North", patient)
        self.session, self.account = world.session(PATIENT), world.identity(PATIENT)
        self.readers = {hospital: Reader(world, hospital, PATIENT) for hospital in CONSENTS}
        for reader in self.readers.values():
            await reader.subscribe()
        await self.chart.write()
        await self.wait(3)
        for reader in self.readers.values():
            await reader.export()
        self.baseline = {hospital: await reader.search() for hospital, reader in self.readers.items()}
        for hospital, found_by_way in self.baseline.items():
            self.report(
                "nothing", f"{hospital} misses", self.markers(self.chart.facts) - found_by_way["sdk_by_id"]
            )
            current_markers = {fact.current for fact in self.chart.facts}
            for way in ("fhir", "export"):
                self.report("nothing", f"{hospital}'s {way} misses", current_markers - found_by_way[way])
        for way, markers in self.baseline["South"].items():
            if not markers:
                self.faults.append(f"South's {way} finds no marker, so it proves nothing.")

    async def wait(self, rounds=1):
        for _ in range(rounds):
            await self.world.settle()
            await self.world.network.pause(4)
        await self.world.settle()

    @staticmethod
    def markers(facts):
        return {marker for fact in facts for marker in fact.markers}

    def report(self, action, finding, markers):
        if labels := [
            fact.label + "'s part or version" * (fact.current not in markers)
            for fact in self.chart.facts
            if fact.markers & markers
        ]:
            self.faults.append(f"After {action}, {finding} {labels}.")
            print(self.faults[-1], file=sys.stderr, flush=True)

    async def check(self, action, hospitals, facts=()):
        """Search as the readers who should have lost these facts."""
        for hospital in hospitals:
            lost = self.lost[hospital] | self.markers(facts)
            for way, found in (await self.readers[hospital].search()).items():
                self.report(action, f"{hospital}'s {way} has", found & lost)
                if way != "earlier_export":  # A gateway may delete a whole export that has become outdated.
                    self.report(
                        action, f"{hospital}'s {way} misses", self.baseline[hospital][way] - lost - found
                    )

    async def ids(self, facts, hospital="North"):
        """Return the FHIR id of each fact. Only other hospitals always see a record's id."""
        resources = await self.readers[hospital].resources()
        return [
            next(
                resource["id"]
                for resource in resources
                if resource["resourceType"] == fact.resource_type and fact.current in str(resource)
            )
            for fact in facts
        ]

    async def record_ids(self, facts):
        return [bytes.fromhex(resource_id) for resource_id in await self.ids(facts, "South")]

    async def versions(self, fact):
        """Return the ids of a fact's versions, oldest first."""
        later_ids = {line.record: line.later for line in await records_of(self.session.rpc, self.account)}
        record_ids = await self.record_ids([fact])
        while later_id := later_ids[record_ids[-1]]:
            record_ids.append(later_id)
        return record_ids

    async def apply(self, plan):
        await sdk.withholding.apply(self.session, plan)
        await self.wait()

    async def withhold_relabel_and_share(self, facts, relabelled_facts):
        """Relabel records while some of them are withheld, which gives them new versions."""
        record_ids = await self.record_ids(facts)
        await self.apply(await sdk.withholding.plan_records(self.session, record_ids))
        await self.check("withholding", ["South"], facts)
        await self.relabel(relabelled_facts)
        await self.check("relabelling", ["East", "South"], facts)
        await self.apply(await sdk.withholding.plan_sharing(self.session, record_ids))
        # The inbox announces such a result anew, so it no longer compares it with the value before a correction.
        for fact in set(facts) & set(relabelled_facts):
            self.baseline["South"]["inbox"] -= fact.markers - {fact.current}
        await self.check("sharing again", ["South", "East"])

    async def withhold_and_share_stay(self, stay):
        (stay_id,) = await self.record_ids([stay])
        await self.apply(*await sdk.withholding.plan_stay(self.session, stay_id))
        await self.check(
            "withholding the stay", ["South"], [fact for fact in self.chart.facts if fact.is_in_stay]
        )
        await self.apply(*await sdk.withholding.plan_sharing_stay(self.session, stay_id))
        await self.check("sharing the stay", ["South", "East"])

    async def relabel(self, facts):
        headers = {"Content-Type": "application/merge-patch+json"}
        for fact, resource_id in zip(facts, await self.ids(facts), strict=True):
            path = f"/fhir/{fact.resource_type}/{resource_id}"
            (
                await self.readers["North"].http.request("PATCH", path, {"meta": PSYCHIATRY}, headers)
            ).accepted()
        await self.wait(4)
        for hospital in ("East", "West"):
            self.lost[hospital] |= self.markers(facts)

    async def move(self, facts):
        for fact in facts:
            move = {
                "records": [(await self.versions(fact))[-1].hex()],
                "to": self.world.identity(RIGHT_PATIENT).hex(),
                "reason": "Wrong chart",
            }
            (await self.readers["North"].http.post(f"/staff/moves/{self.account.hex()}", move)).accepted()
            await self.wait()
        await self.wait(2)
        for hospital in ("South", "East", "West"):
            self.lost[hospital] |= self.markers(facts)
        await self.check("moving", ["South"])
        right_chart = await sdk.charts.read_chart(
            self.world.session(RIGHT_PATIENT), (), "PATRQT", self.world.identity(RIGHT_PATIENT)
        )
        found = markers_in(b" ".join(bytes(record.payload) for record in right_chart))
        self.report("moving", "the right chart misses", {fact.current for fact in facts} - found)
        self.report("moving", "the right chart has", found - self.markers(facts))
        # North keeps the history of what it has moved, and its inbox follows a result to the right patient.
        for found in self.baseline["North"].values():
            found -= self.markers(facts)

    async def envelope_samples(self):
        """Return a piece of each record's ciphertext, with the markers that its key would reveal."""
        north, samples = self.world.institution("North").session, {}
        lines = await records_of(north.rpc, self.account, with_parts=True)
        async for page in sdk.charts.read_records(
            self.session, (), "PATRQT", [line.record for line in lines]
        ):
            for record in page.opened:
                envelope = await north.rpc.get_envelope((await north.state(RECORDS, record.record)).envelope)
                samples[envelope[-SAMPLE_BYTES:]] = markers_in(bytes(record.payload))
        return samples

    async def erase(self, facts):
        samples, record_ids = await self.envelope_samples(), await self.record_ids(facts)
        verdict, _ = await sdk.erasure.request(self.session, "objected", record_ids=record_ids)
        await self.wait(4)
        if not (await sdk.erasure.status(self.session, verdict.erasure)).complete:
            self.faults.append("The erasure is not complete.")
        for lost in self.lost.values():
            lost |= self.markers(facts)
        await self.check("erasing", CONSENTS)
        await self.search_stores(samples, self.markers(facts))

    async def search_stores(self, samples, erased_markers):
        for hospital in CONSENTS:
            member, stored_markers = self.world.institution(hospital), set()
            await backups.back_up(self.world, member)
            backup = remains.in_backups(member, backups.recovery_key(self.world, member))
            for place, content in (*remains.in_stores(member), *backup):
                found = markers_in(content).union(
                    *(samples[sample] for sample in samples if sample in content)
                )
                self.report("erasing", f"{place} has", found & erased_markers)
                stored_markers |= found
            if hospital == "North":
                others = self.markers(self.chart.facts) - erased_markers
                self.report("erasing", "North's stores miss", others - stored_markers)

    async def erase_with_an_old_client(self, facts):
        """Name only a record's versions, as release 0.4.0 does. Its parts wait for 30 days, closed to all staff."""
        record_ids = [record_id for fact in facts for record_id in await self.versions(fact)]
        body = RequestErasure(new_id(), self.account, sorted(record_ids), None, None, "objected")
        await self.session.submit([operation("erasure.request", body)], certified=True)
        await self.wait(4)
        for lost in self.lost.values():
            lost |= self.markers(facts)
        await self.check("an old client's erasure", ["South", "North"])

    async def run(self):
        await self.prepare()
        stay, *facts = self.chart.facts
        # Four consecutive seeds give each fact every role.
        groups = [facts[(self.seed + offset) % 4 :: 4] for offset in range(4)]
        await self.withhold_and_share_stay(stay)
        await self.withhold_relabel_and_share(groups[0] + groups[2], groups[0] + groups[1])
        await self.move(groups[2])
        await self.erase(groups[1])
        await self.erase_with_an_old_client(groups[3])


def main(seed):
    faults = ["The trial did not end."]

    async def play(_run, world, _story):
        await (trial := Trial(world, seed)).run()
        faults[:] = trial.faults

    with patch.object(runner._Run, "_live", play):
        outcome = runner.run_story(seed, [])
    print(json.dumps({"faults": faults, "errors": outcome.detail or None}))


if __name__ == "__main__":
    main(int(sys.argv[1]))
