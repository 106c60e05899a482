import pytest

from tests.unit.gateway.protocols.patient_apps.gateway import running_gateway


@pytest.fixture
async def gateway(database, tmp_path):
    async with running_gateway(database, tmp_path) as running:
        yield running
