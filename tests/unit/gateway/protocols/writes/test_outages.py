"""A batch Bundle stops at an outage of the database."""

import pytest

from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.writes.desk import entry, open_desk

pytestmark = pytest.mark.integration


async def test_a_batch_reports_what_it_stored_before_an_outage_and_tries_nothing_more(tmp_path, monkeypatch):
    async with open_desk(tmp_path) as desk:
        take, attempts = desk.road.take, []

        async def accept_only_the_first(*arguments, **options):
            attempts.append(arguments)
            if len(attempts) > 1:
                raise Refused("database.locked")
            return await take(*arguments, **options)

        monkeypatch.setattr(desk.road, "take", accept_only_the_first)
        entries = [entry("PUT", f"Observation/{one}", desk.pulse(id=one)) for one in "abc"]
        answer = await desk.bundle("batch", *entries)
        assert [one["response"]["status"][:3] for one in answer["entry"]] == ["201", "503", "503"]
        assert len(attempts) == 2

        bundle = {"resourceType": "Bundle", "type": "batch", "entry": entries[1:]}
        headers, _ = await desk.send("POST", "", bundle, 503)
        assert headers["Retry-After"] == "5"
