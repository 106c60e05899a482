"""A primary and its synchronous standby change roles ten times, while two gateways take writes of three kinds.

Run it with `-rP` to see the longest pause.
"""

import asyncio
import itertools
import time
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime
from functools import partial

import psycopg
import pytest

from consilium import sdk
from consilium.applications.devices.database.schema import READINGS
from consilium.cli.doctor import gateway_checks
from consilium.cli.doctor.examined import ExaminedNode
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.records.records import COMPLETED
from consilium.ingest.queue.tables import PARTS
from consilium.runtime.net.ports import reserve_port
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import Gateway
from tests.cluster.database_faults_fixtures import acknowledgement
from tests.cluster.load_balancer import balanced_endpoint_of
from tests.support.databases import REPLICATION_SETTINGS, running_postgresql
from tests.unit.ingest.readers.hl7v2 import messages

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900), pytest.mark.extended]

SWITCHOVERS, CRASHES = 10, (2, 5, 8)
PATIENTLY = Retry(first_s=0.1, within_s=240)
WRITE_INTERVAL_S = 0.15
SERIAL = "OX-1"


class Writers:
    """Clients that repeat each write until it is acknowledged. Write number `n` of each kind has the value `n`."""

    def __init__(self, service, patient, mllp_port):
        self._service, self._patient, self._mllp_port = service, patient.hex(), mllp_port
        self.times = {kind: [] for kind in (self.fhir, self.hl7, self.device)}
        """The times at which the writes of each kind were acknowledged."""
        self.is_stopping = False

    async def run(self, kind):
        for number in itertools.count(1):
            assert await PATIENTLY.poll(partial(kind, number, datetime.now(UTC))), kind.__name__
            self.times[kind].append(time.monotonic())
            if self.is_stopping:
                return
            await asyncio.sleep(WRITE_INTERVAL_S)

    async def wait_for_progress(self):
        """Wait until a write of each kind has both begun and ended since this call."""
        goals = {kind: len(times) + 2 for kind, times in self.times.items()}

        async def has_progressed():
            return all(len(self.times[kind]) >= goal for kind, goal in goals.items())

        assert await PATIENTLY.poll(has_progressed)

    async def request(self, method, path, body=None):
        """Return the reply, or None if the client must try again."""
        reply = await self._service.request(method, path, body)
        if reply.status == 401:
            with suppress(AssertionError):  # The token endpoint needs the database too.
                self._service.token = await self._service.new_token()
        assert reply.status in (200, 201, 401, 503), reply.text
        return reply if reply.status < 300 else None

    async def values_in_chart(self, patient, criterion):
        """Return the sorted values of a patient's matching Observations."""
        values, path = [], f"/fhir/Observation?patient={patient.hex()}&{criterion}&_count=100"
        while path:
            page = (await PATIENTLY.poll(partial(self.request, "GET", path))).json
            values += [
                entry["resource"]["valueQuantity"]["value"]
                for entry in page.get("entry", ())
                if entry["search"]["mode"] == "match"
            ]
            path = next((link["url"] for link in page["link"] if link["relation"] == "next"), None)
        return sorted(values)

    async def require_values(self, patient, criterion, count):
        """Wait until a chart has each number up to `count` exactly once."""
        expected = list(range(1, count + 1))
        read = partial(self.values_in_chart, patient, criterion)
        assert await PATIENTLY.poll(read, lambda values: len(values) >= count) == expected

    async def fhir(self, number, _):
        observation = {
            "resourceType": "Observation",
            "status": "final",
            "code": {"text": "drill"},
            "subject": {"reference": f"Patient/{self._patient}"},
            "valueQuantity": {"value": number},
        }
        return await self.request("POST", "/fhir/Observation", observation)

    async def hl7(self, number, _):
        message = messages.result(str(number), number=number).replace("|P1|F1|", f"|P{number}|F{number}|")
        answer = await acknowledgement(self._mllp_port, message)
        assert "MSA|AA|" in answer or "MSA|AR|" in answer, answer
        return "MSA|AA|" in answer

    async def device(self, number, measured):
        reading = {
            "resourceType": "Observation",
            "id": f"reading-{number}",
            "status": "final",
            "code": {"coding": [{"system": "http://loinc.org", "code": "59408-5"}]},
            "device": {"identifier": {"system": "urn:serial", "value": SERIAL}},
            "effectiveDateTime": measured.isoformat(),
            "valueQuantity": {"value": 97, "code": "%", "system": "http://unitsofmeasure.org"},
        }
        return await self.request("POST", "/fhir/Observation/$submit", reading)


def switch_over(primary, standby, *, is_crash):
    primary.stop(is_crash=is_crash)
    standby.promote()
    primary.start_as_standby(standby, is_copied=is_crash)


def query(url, statement):
    with psycopg.connect(url, autocommit=True, target_session_attrs="primary") as connection:
        cursor = connection.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


async def a_missing_privilege_is_reported(gateway, url):
    """The gateways can read but not write, and recover without a restart."""
    query(url, "REVOKE INSERT ON ALL TABLES IN SCHEMA public FROM ward")
    health = partial(gateway.anonymous.get, "/health")
    reply = await PATIENTLY.poll(health, lambda reply: "database.denied" in reply.json["reason"])
    assert (reply.status, "database.denied" in reply.json["reason"]) == (503, True)
    diagnose = partial(
        asyncio.to_thread, lambda: list(gateway_checks.gateway(ExaminedNode(gateway.cluster.nodes[0].path)))
    )
    assert [finding.code for finding in await PATIENTLY.poll(diagnose)] == ["receiving.cannot_record"]
    query(url, "GRANT INSERT ON ALL TABLES IN SCHEMA public TO ward")
    assert (await PATIENTLY.poll(health, lambda reply: reply.status == 200)).status == 200


async def test_ten_switchovers_lose_and_duplicate_nothing():
    async with AsyncExitStack() as stack:
        primary = stack.enter_context(running_postgresql(REPLICATION_SETTINGS))
        standby = stack.enter_context(running_postgresql(REPLICATION_SETTINGS, standby_of=primary))
        primary.execute("CREATE ROLE ward LOGIN; ALTER DATABASE postgres OWNER TO ward")
        url = f"host=127.0.0.1,127.0.0.1 port={primary.port},{standby.port} user=ward dbname=postgres"

        def configure(cluster):
            change_config(cluster.nodes[0].path / CONFIG_FILE, {"database.url": url}, {})

        cluster = await stack.enter_async_context(LocalCluster(nodes=1, prepare=configure))
        mllp_port = stack.enter_context(reserve_port("127.0.0.1", 0))
        endpoint = await stack.enter_async_context(
            balanced_endpoint_of(
                cluster, 0, None, {"demo": "true"}, mllp_port=str(mllp_port), recorder_process="true"
            )
        )
        gateway = Gateway(cluster, 0, endpoint)
        patient = await gateway.patient("Ada", "Lovelace")
        nurse = await gateway.person("Noor Haddad", "devices.monitoring-nurse")
        assignment = {"serial": SERIAL, "patient": f"Patient/{patient.hex()}"}
        assert (await nurse.post("/apps/devices/assignments", assignment)).status == 200
        writers = Writers(await gateway.service("devices.submit", scope="system/*.cruds"), patient, mllp_port)

        async with asyncio.TaskGroup() as group:
            for kind in writers.times:
                group.create_task(writers.run(kind))
            await writers.wait_for_progress()
            for number in range(SWITCHOVERS):
                await asyncio.to_thread(switch_over, primary, standby, is_crash=number in CRASHES)
                primary, standby = standby, primary
                await writers.wait_for_progress()
            writers.is_stopping = True

        pending = partial(asyncio.to_thread, query, url, f"SELECT count(*) FROM {PARTS.name}")
        assert await PATIENTLY.poll(pending, lambda count: count == 0) == 0
        await cluster.wait_level()
        fhir_count, hl7_count, device_count = map(len, writers.times.values())
        imports = await cluster.clients[0].events(kinds=[COMPLETED.name])
        (hl7_patient,) = {entry.event.subjects[0] for entry in imports} - {patient}
        await writers.require_values(patient, "code:text=drill", fhir_count)
        await writers.require_values(hl7_patient, "code=718-7", hl7_count)
        records = await sdk.history.records_of(cluster.clients[0], patient)
        assert len(records) >= 1 + fhir_count  # At midnight, the readings add a daily record.
        assert query(url, f"SELECT count(*) FROM {READINGS.name}") == device_count
        pauses = [
            later - earlier
            for times in writers.times.values()
            for earlier, later in itertools.pairwise(times)
        ]
        print(f"{fhir_count + hl7_count + device_count} writes; the longest pause was {max(pauses):.1f} s")

        await a_missing_privilege_is_reported(gateway, url)
