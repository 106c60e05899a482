"""Fixtures and sample data that `test_file_import.py` shares with other test modules."""

from zoneinfo import ZoneInfo

from consilium.applications.devices.database import alerts
from consilium.applications.devices.workflows.file_import import import_file
from consilium.applications.devices.workflows.listener import Tally

DEVICE = ("serial|D1",)
BERLIN = ZoneInfo("Europe/Berlin")


async def imported(at, content):
    path, tally = at.book.database.folder.parent / "export", Tally()
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    await import_file(at.gateway, path, BERLIN, DEVICE, tally)
    return dict(tally.verdicts)


async def watch(at, rule):
    plan = alerts.Plan("plan", b"the plan's id...", b"salt", rule, [at.owner.who], 15)
    await at.book.change(lambda one: alerts.keep_plan(one, plan))
    await at.book.change(lambda one: alerts.watch(one, at.care.petra.identity, plan.name, 0))
