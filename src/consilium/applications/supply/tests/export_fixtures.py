"""Fixtures and sample data that `test_export.py` shares with other test modules."""

import json

import pytest

from consilium.applications.supply import client
from consilium.applications.supply.formats import documents, epcis_writer
from consilium.applications.supply.formats.event_bodies import decode, encode
from consilium.applications.supply.model import events, gs1_keys
from consilium.applications.supply.tests import traders
from consilium.applications.supply.tests.traders import code

CASE = gs1_keys.Case("095210010000000017")


def rewritten(raw):
    """Return a document as it is exported after a capture."""
    contents = documents.read_contents(raw)
    exported = [
        epcis_writer.ExportedEvent(
            decode(body.json) | {"eventID": getattr(event, "event", event).id},
            [(one.of.link, one.lot, one.last_day) for one in body.labels],
        )
        for event, body in zip(contents.events, contents.bodies, strict=True)
    ]
    return encode(epcis_writer.document(exported, 0))


def valid_files(test_data):
    folder = test_data / "formats/epcis"
    if not folder.is_dir():
        pytest.skip(f"{folder} is absent")
    expected = json.loads((folder / "expected.json").read_bytes())["files"]
    return {
        name: (folder / name).read_bytes()
        for name, facts in expected.items()
        if facts.get("valid") is not False
    }


async def every_manual_event(folder):
    """Record each kind of manual event, and return the manufacturer's and the pharmacy's exports."""
    async with traders.trade(folder) as there:
        maker, linden = there.maker, there.linden
        await maker.record(events.Commissioning, f"{code(7)}(10)A", f"{code(8)}(10)B", last_day=maker.day(90))
        await maker.record(events.Commissioning, "09521001555555", count=40, lot="Q1", last_day=maker.day(90))
        await maker.record(events.Packing, code(7), case=CASE)
        await maker.record(events.Unpacking, case=CASE)
        await maker.record(events.Correction, code(8), of="making")
        await maker.book.introduce("9521005000006", linden.session.identity)
        await maker.send(linden, 1003)
        await maker.record(events.VoidShipping, code(1003))
        await maker.record(events.Destroying, code(1003))
        await maker.record(events.Decommissioning, code(7))
        await linden.sell(1001)
        await linden.record(events.Correction, code(1001), of="selling")
        await linden.record(events.Hold, code(1002), reason="stolen")
        await linden.record(events.Hold, code(1002), reason="stolen", is_lifted=True)
        return [(await client.export_epcis(one.book)).document for one in (maker, linden)]
