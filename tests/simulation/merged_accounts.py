"""Store data under a duplicate registration, and read it through the survivor after a merge, a restart and an undo.

Usage: `python -m tests.simulation.merged_accounts`. The simulator needs a process of its own.
"""

from random import Random
from unittest.mock import patch

from consilium.applications.devices.tests import simulation as devices
from consilium.applications.messages.tests import simulation as messages
from consilium.applications.prescription.tests import simulation as prescriptions
from consilium.applications.prescription.tests.messages import of_type, order, parameters, signature
from consilium.applications.vaccination.tests import simulation as vaccinations
from consilium.gateway.protocols.applications.context import RouteContext
from consilium.ledger.errors import Refused
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.workplaces import employ, today

FINISHED = "All checks have passed."


class Hospital:
    """North, where Ada is the surviving account and Bea is her duplicate."""

    def __init__(self, world):
        self.world = world
        self.survivor, self.retired = world.identity("Ada").hex(), world.identity("Bea").hex()
        self.dose = {"code": next(iter(vaccinations.VACCINES.values())), "day": today(world), "lot": "A1"}

    async def get(self, job, path):
        return (await self.world.http(f"North-{job}").get(path)).accepted().json

    async def post(self, job, path, body=None):
        reply = (await self.world.http(f"North-{job}").post(path, body)).accepted()
        return reply.json if reply.body else None

    async def wait(self):
        await self.world.network.pause(8)
        await self.world.settle()

    async def prescribe(self, request):
        body = parameters(request=request, chart=True, **{"not-duplicate": "This is intended."})
        (task,) = of_type(await self.post("prescriber", "/fhir/MedicationRequest/$draft", body), "Task")
        session = self.world.session("North-prescriber")
        signed = signature(task, session.wallet, session.chain_id)
        return await self.post("prescriber", f"/fhir/Task/{task['id']}/$sign", signed)

    def order(self, account, **elements):
        return order(bytes.fromhex(account), self.world.model.now_ms(), **elements)

    async def orders(self, account, count):
        """Wait for the batch in which prescriptions are filed."""
        for _ in range(60):
            bundle = await self.get("prescriber", f"/fhir/MedicationRequest?patient={account}")
            if len(requests := of_type(bundle, "MedicationRequest")) >= count:
                return requests
            await self.wait()
        raise AssertionError(bundle)

    async def fill_retired_account(self):
        dose = await self.post("vaccinator", "/apps/vaccination/doses", self.dose | {"patient": self.retired})
        await self.post("vaccinator", f"/apps/vaccination/doses/{dose['id']}/certificate")
        self.task = await self.prescribe(self.order(self.retired))
        await self.post("desk", "/apps/visit/walk-ins", {"patient": self.retired})
        await devices.Assign("PULSE-1", "Bea").run(self.world)
        await devices.Measure("PULSE-1", "normal").run(self.world)
        await messages.Start(new_marker(Random(1)), "Bea", "Bea", "private").run(self.world)
        (request,) = await self.orders(self.retired, 1)
        self.reference = f"MedicationRequest/{request['id']}"

    async def expect(self, patient, count):
        refill = await self.world.http("North-prescriber").post(
            "/apps/prescription/refills", {"patient": patient, "order": self.reference}
        )
        assert refill.status == (200 if count else 404), refill.text
        lists = {
            "doses": (await self.get("vaccinator", f"/apps/vaccination/patients/{patient}/doses"))["doses"],
            "cards": await self.get("vaccinator", f"/apps/vaccination/patients/{patient}/cards"),
            "trends": (await self.get("monitor", f"/apps/devices/patients/{patient}/trends"))["trends"],
            "threads": (await self.post("nurse", "/apps/messages/threads/search", {"patient": patient}))[
                "rows"
            ],
            "visits": (await self.get("desk", f"/apps/visit/appointments?patient={patient}"))["appointments"],
        }
        assert all(len(rows) == count for rows in lists.values()), lists
        worklist = await self.get("vaccinator", "/apps/vaccination/doses")
        assert [dose["patient"] for dose in worklist["doses"]] == [self.retired], worklist
        return refill.json

    async def read_with_one_reason(self):
        """A stated reason covers one account, and the other account must not make the whole request fail."""
        read_chart = RouteContext.chart

        async def read_survivor(context, patient, *types, **options):
            if patient.hex() == self.retired:
                raise Refused("gateway.reason_required")
            return await read_chart(context, patient, *types, **options)

        orders = await self.orders(self.survivor, 3)
        order_id = next(order["id"] for order in orders if order["status"] == "active")
        with patch.object(RouteContext, "chart", read_survivor):
            assert await self.get("vaccinator", f"/apps/vaccination/patients/{self.survivor}/cards") == []
            query = {"patient": self.survivor, "order": f"MedicationRequest/{order_id}"}
            assert (await self.post("prescriber", "/apps/prescription/refills", query))["parameters"]

    async def repeat_dose(self):
        """The two accounts have different names, so the same dose conflicts with the stored one."""
        vaccinator = self.world.http("North-vaccinator")
        reply = await vaccinator.post("/apps/vaccination/doses", self.dose | {"patient": self.survivor})
        assert reply.status == 409, reply.text
        bundle = await self.get("prescriber", f"/fhir/Immunization?patient={self.survivor}")
        (immunization,) = of_type(bundle, "Immunization")
        immunization["patient"] = {"reference": f"Patient/{self.survivor}"}
        reply = await vaccinator.post("/fhir/Immunization/$certify", immunization)
        assert "the certificate has other details" in reply.text, reply.text

    async def change_dosage(self, refill):
        dosage = {"dosageInstruction": [{"text": "Two capsules at night."}]}
        task = await self.prescribe(self.order(self.survivor, **dosage))
        assert "has another dosage" in str(task), task
        assert refill["ends_on_change"], refill
        task = await self.prescribe(refill["parameters"]["parameter"][0]["resource"] | dosage)
        assert "has another dosage" not in str(task), task
        await self.orders(self.survivor, 3)
        await self.wait()
        states = sorted(
            (order["status"], order["subject"]["reference"]) for order in await self.orders(self.survivor, 3)
        )
        assert states == [
            *[("active", f"Patient/{self.survivor}")] * 2,
            ("cancelled", f"Patient/{self.survivor}"),
        ], states
        # The search shows the earlier order under the survivor, but the order stays in its own account.
        earlier_order = await self.get("prescriber", f"/fhir/{self.reference}")
        assert earlier_order["status"] == "cancelled", earlier_order
        assert earlier_order["subject"]["reference"] == f"Patient/{self.retired}", earlier_order


async def play(_run, world, _story):
    for application in (prescriptions, vaccinations, devices, messages):
        await application.Open().run(world)
    await employ(world, "North", "desk", "recovery.receptionist", "visit.reception")
    for name in ("Ada", "Bea"):
        await people.enrol_patient(world, name, "North")
        await world.once(inputs.register_number, "North", name)
    hospital = Hospital(world)
    await hospital.wait()
    await hospital.fill_retired_account()
    await hospital.expect(hospital.survivor, 0)
    accounts = {"survivor": hospital.survivor, "retired": hospital.retired}
    merge = await hospital.post("desk", "/staff/merges", accounts | {"reason": "She was registered twice."})
    await hospital.expect(hospital.survivor, 1)
    await hospital.repeat_dose()
    await world.institution("North").gateway.stop()
    await world.institution("North").start_gateway()
    await hospital.change_dosage(await hospital.expect(hospital.survivor, 1))
    await hospital.read_with_one_reason()
    await hospital.post("desk", f"/staff/merges/{merge['id']}/undo", {"reason": "They are twins."})
    await hospital.expect(hospital.survivor, 0)
    await hospital.expect(hospital.retired, 1)
    print(FINISHED)


if __name__ == "__main__":
    with patch.object(runner._Run, "_live", play):
        print(runner.run_story(1, []).detail)
