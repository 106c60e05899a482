"""Every fault of a device is found, whatever the seed."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.applications.devices.model import acceptance
from consilium.applications.devices.tests.simulate import Fault, Found, Size, fault_of, simulate
from consilium.config.simulated_clock import reach
from consilium.testkit.memory.network import network


async def run(folder: Path, seed: str, size: Size) -> Found:
    async with network() as care:

        async def pass_time(ms: int) -> None:
            care.node.clock.wall_ms += ms
            await reach([care.north], care.north.clock_ms)

        return await simulate(care.north, folder, size, seed, pass_time)


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize("seed", ["one", "two"])
async def test_the_simulation_detects_every_injected_fault(seed: str, tmp_path: Path) -> None:
    found = await run(tmp_path, seed, Size(300, 30))
    assert found.wrong == []
    assert set(found.faults) == set(Fault)
    assert found.missing_minutes > 0


async def test_the_simulation_reports_an_undetected_fault(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(acceptance, "LATE_MS", 10**12)
    found = await run(tmp_path, "one", Size(100, 10))
    assert found.wrong
    assert all(str(Fault.LATE) in one for one in found.wrong)


def test_adding_devices_does_not_change_the_faults_of_the_others() -> None:
    assert [fault_of("seed", one) for one in range(50)] == [fault_of("seed", one) for one in range(100)][:50]
