"""No command deletes readings that the institution wants to retain."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.appkit import StoreLocation
from consilium.applications.devices.cli.hub import app
from consilium.applications.devices.database import http_use
from consilium.applications.devices.database.store import DATABASE_FILE, DeviceDatabase
from consilium.applications.devices.routes import monitoring
from consilium.applications.devices.tests.commands_fixtures import here as here
from consilium.applications.devices.workflows import hub
from consilium.applications.devices.workflows.retention import SETTINGS_FILE, Settings
from consilium.contracts.api import DAY_MS
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import MemoryNetwork, network

TEN_YEARS = "[devices]\nreadings_days = 3650"


@pytest.fixture
def pruned_days(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record the retention period of each deletion, in days."""
    periods: list[int] = []

    def prune(_transaction: object, **times_ms: int) -> None:
        periods.append(times_ms["retention_ms"] // DAY_MS)

    monkeypatch.setattr(hub, "prune", prune)
    return periods


@pytest.mark.parametrize(
    ("settings", "uses_http", "options", "expected_days"),
    [
        (None, False, (), [400]),
        (None, True, (), []),
        (None, True, ("--keep", "50d"), [50]),
        (TEN_YEARS, False, (), [3650]),
        (TEN_YEARS, True, ("--keep", "50d"), [3650]),
        (TEN_YEARS, False, ("--keep", "4000d"), [4000]),
        ("[devices]\nreadings_days = 90", True, (), [90]),
        ("[devices]\nreading_days = 3650", False, (), []),
        ("[devices", False, ("--keep", "50d"), []),
    ],
)
def test_an_import_respects_the_institutions_retention_period(
    monkeypatch: pytest.MonkeyPatch,
    pruned_days: list[int],
    *,
    settings: str | None,
    uses_http: bool,
    options: tuple[str, ...],
    expected_days: list[int],
) -> None:
    async def prepare(_network: MemoryNetwork) -> None:
        if uses_http:
            async with DeviceDatabase(Path(DATABASE_FILE)) as database:
                await database.change(http_use.mark_used)

    monkeypatch.setattr(StoreLocation, "is_in_node_folder", True)
    if settings is not None:
        Path(SETTINGS_FILE).write_text(settings)
    Path("sent.jsonl").write_text('{"device": "4711", "run": 1, "number": 3, "value": 90, "unit": "%"}')
    MemoryNode(prepare).run(app, "gateway", "sent.jsonl", *options)
    assert pruned_days == expected_days


def test_the_anchor_command_deletes_nothing(pruned_days: list[int]) -> None:
    MemoryNode().run(app, "anchor")
    assert pruned_days == []


async def test_a_running_fhir_gateway_follows_a_changed_retention_period(pruned_days: list[int]) -> None:
    async with network() as care:
        context: Any = SimpleNamespace(session=care.north, database=Path(DATABASE_FILE), state={})
        async with DeviceDatabase(context.database) as database:
            context.state["book"], context.database = database, database.database
            await monitoring.start_monitoring(context)
            for days in (90, 3650, None):
                context.settings, context.state["minute"] = Settings(days), 0
                await monitoring.work(context)
    assert pruned_days == [90, 3650]
