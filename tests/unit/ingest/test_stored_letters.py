"""Patients with a standing consent are told before letters become readable, and stored letters are reclassified."""

from __future__ import annotations

import pytest

from consilium.client.operations.consent import consent
from consilium.client.session import Session
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest import intake as intake_module
from consilium.ingest.repair import letters
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import confidentiality, general_letters, letter, reclassify
from tests.unit.ingest.sources import NORA, Sources, hl7

pytestmark = pytest.mark.integration


LETTERS = (
    letter("ordinary", "Stop ramipril and metformin."),
    letter("hiv", "Her HIV infection is well controlled."),
    letter("scan", "pixels", "image/png"),
    letter("labelled", "Stop ramipril.", meta=confidentiality("R")),
)


async def grant_consent(sources):
    wallets, session = ManagedWallets(sources.database), sources.session
    patient = Session(session.rpc, session.genesis, wallets.open(wallets.of_account(sources.account()), str))
    await consent.grant(patient, session.identity, ["TREAT"], not_after_ms=consent.FOREVER)
    await sources.drain()


@pytest.mark.parametrize(
    ("has_keys", "expected"), [(True, [("general",), ("hiv",)]), (False, [("general",)])]
)
async def test_stored_letters_are_reclassified_after_a_preview(opened, has_keys, expected):
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.rest(NORA, *LETTERS)
        await sources.drain()
        preview = await reclassify(sources, "preview", has_keys=has_keys)
        assert sorted(change.categories for change in preview.letters) == expected
        assert await general_letters(sources) == set()
        assert (await reclassify(sources, "apply", has_keys=has_keys)).is_applied
        assert await general_letters(sources) == {"ordinary"}
        assert (await reclassify(sources, "apply", has_keys=has_keys)).letters == []
        await sources.rest(NORA, letter("ordinary", "Stop ramipril only.", meta=confidentiality("N")))
        assert len(await sources.chart("DocumentReference")) == len(LETTERS)


async def test_stored_letters_wait_for_the_notice_period(opened, monkeypatch):
    async with opened() as hospital:
        sources = Sources(hospital)
        await sources.rest(NORA, *LETTERS)
        await sources.drain()
        await grant_consent(sources)
        assert (await reclassify(sources, "preview")).needs_notice
        assert await sources.chart("Communication") == []
        for _ in range(2):
            plan = await reclassify(sources, "apply")
            assert plan.waits_until_ms
            assert not plan.is_applied
            assert len(await sources.chart("Communication")) == 1
        assert await general_letters(sources) == set()
        for module in (letters, intake_module):
            monkeypatch.setattr(module, "NOTICE_PERIOD_MS", 0)
        assert (await reclassify(sources, "apply")).is_applied
        assert await general_letters(sources) == {"ordinary"}


async def test_the_notice_precedes_the_first_screened_letter(opened):
    async with opened(screen_letters="true") as hospital:
        sources = Sources(hospital)
        await sources.rest(NORA)
        await sources.drain()
        await grant_consent(sources)
        await sources.rest(NORA, *LETTERS)
        assert await general_letters(sources) == {"ordinary"}
        await sources.rest(NORA, letter("scan", "pixels", "image/png", meta=confidentiality("N")))
        assert await general_letters(sources) == {"ordinary", "scan"}
        ((notice, _),) = await sources.chart("Communication")
        lines = await sources.lines()
        assert notice.written.is_confirmed
        assert all(
            lines.index(notice) < lines.index(line) for line, _ in await sources.chart("DocumentReference")
        )


async def test_an_hl7_letter_inherits_the_category_of_an_earlier_visit(opened):
    def message(number, visit):
        obx = "OBX|1|TX|18842-5^Report^LN||Stop ramipril and metformin.||||||F"
        return hl7("MDM^T02", 9, f"PV1|1|I{'|' * 17}{visit}", f"TXA|1|DS{'|' * 10}{number}{'|' * 5}AU", obx)

    async with opened(screen_letters="true") as hospital:
        sources = Sources(hospital)
        await sources.mllp(hl7("ADT^A01", 8, "EVN|A01", f"PV1|1|I{'|' * 17}V1", "PV2|||F32.1^^I10"))
        await sources.drain()
        await sources.mllp(message("D1", "V1"), message("D2", "V2"))
        general_numbers = [
            resource["masterIdentifier"]["value"]
            for line, resource in await sources.chart("DocumentReference")
            if await sources.is_general(line)
        ]
        assert general_numbers == ["D2"]
