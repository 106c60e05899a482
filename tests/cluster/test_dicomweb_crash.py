"""The gateway crashes while acknowledged images wait for the rest of their study."""

import signal

import pytest

from consilium.testkit.synthetic.studies import generate_study, study_uid
from tests.cluster.imaging_fixtures import (
    expect_studies,
    running_region,
)
from tests.cluster.ordinary_care_fixtures import strict_gateway

pytestmark = [pytest.mark.cluster, pytest.mark.extended]


async def test_waiting_images_survive_a_crash_of_the_gateway():
    async with running_region() as region:
        ada = await region.patient()
        files, process = (
            list(generate_study(ada.resource, 4, seed=10)),
            region.hospital.gateway.endpoint.process,
        )
        for file in files:
            await region.hospital.store([file])
        process.send(signal.SIGKILL)
        await process.wait()
        async with strict_gateway(region.cluster, 0):
            await expect_studies(region.clinic, ada, {10: 4})
            assert await region.clinic.retrieve(f"studies/{study_uid(10)}") == files
