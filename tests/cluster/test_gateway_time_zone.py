"""`node.time_zone` reaches the searches of a real gateway."""

import pytest

from consilium.config.simulated_clock import clock_environment
from tests.cluster.application_gateway import Gateway
from tests.cluster.endpoint import endpoint_at
from tests.unit.gateway.protocols.writes.desk import pulse

pytestmark = pytest.mark.cluster


async def test_a_pulse_after_midnight_is_found_on_its_local_day(one_node):
    node = one_node.nodes[0]
    settings = {"CONSILIUM_NODE_TIME_ZONE": "Europe/Berlin", "CONSILIUM_LOGIN_DEMO": "true"}
    environment = clock_environment(one_node.folder, node.config()) | settings
    async with endpoint_at(node.path, None, environment) as endpoint:
        monitor = await Gateway(one_node, 0, endpoint).service(scope="system/*.cruds")
        patient = f"Patient/{one_node.patient.identity.hex()}"
        observation = pulse(patient, 141, effectiveDateTime="2026-03-12T00:30:00+01:00")
        assert (await monitor.post("/fhir/Observation", observation)).status == 201
        for day, total in (("2026-03-12", 1), ("2026-03-11", 0)):
            assert (await monitor.get(f"/fhir/Observation?patient={patient}&date={day}")).json[
                "total"
            ] == total
