"""What somebody at a counter is told of a pack."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.applications.supply import client, contract
from consilium.applications.supply.cli import output, selling
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.model import serial_lookup
from consilium.applications.supply.model.events import Commissioning, Receiving, Shipping
from consilium.applications.supply.tests.traders import GTIN, LOT, Trader, code, trade
from consilium.applications.supply.workflows import typed_events
from consilium.applications.supply.workflows.verify import Verdict, verify
from consilium.client import private_data
from consilium.client.private_data import letter_digest
from consilium.ledger.errors import Refused

OTHER = "09521001123464"
"""Another product of the maker."""


async def asked(who: Trader, text: str) -> Verdict:
    return await verify(who.session, who.book, scanned(text))


async def reason(who: Trader, text: str) -> str | None:
    against = (await asked(who, text)).against
    return None if against is None else against.code


async def test_a_received_pack_is_verified_from_the_local_inventory(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        found = await asked(there.linden, code(1001))
        assert found.against is None
        assert (found.source, found.number, found.sender) == ("book", LOT, there.maker.session.identity)
        assert output.sentence(found).startswith("Yes")
        assert await asked(there.linden, f"https://id.gs1.org/01/{GTIN}/21/1001") == found
        assert await asked(there.linden, f"]d201{GTIN}211001\x1d10{LOT}") == found


async def test_verify_gives_the_specific_reason_for_rejecting_a_pack(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        linden, harbour = there.linden, there.harbour
        assert await reason(linden, f"{code(1001)}(10)OTHER") == "supply.not_as_printed"
        assert await reason(linden, f"{code(1001)}(17)300101") == "supply.not_as_printed"
        assert await reason(linden, f"{code(1001)}(17)200101") == "supply.expired"
        assert await reason(linden, code(9999)) == "supply.not_listed"
        assert await reason(linden, "(01)04150123456782(21)1") == "supply.not_made_here"
        assert await reason(harbour, code(1001)) == "supply.not_the_holder"
        await linden.sell(1001)
        for who in (linden, harbour):
            found = await asked(who, code(1001))
            assert found.against is not None
            assert found.against.code == "supply.sold_already"
            assert output.verdict_json("", found)["with"] == linden.session.identity.hex()
        assert (await asked(harbour, code(1001))).source == "maker"
        await client.recall(there.maker.session, found.lot, "patients")
        assert await reason(linden, code(1002)) == "supply.recalled"
        assert output.sentence(await asked(linden, code(1002))).startswith("No. The pack's lot is recalled.")


async def test_a_code_without_a_serial_number_is_verified_by_its_lots_status(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        assert await reason(there.linden, GTIN) == "supply.no_serial"
        vials = f"(01){GTIN}(10)V1"
        await there.maker.record(Commissioning, vials, count=10, lot="V1", last_day=there.maker.day(30))
        found = await asked(there.maker, vials)
        assert (found.against, found.place) == (None, None)
        assert "copy" in output.sentence(found)
        await client.recall(there.maker.session, found.lot, "pharmacies")
        assert await reason(there.maker, vials) == "supply.recalled"


async def test_another_institution_cannot_forge_a_manufacturers_serial_number_list(tmp_path: Path) -> None:
    """Whoever reads the code on a pack could take the names of its next pages, for copies or to be in the way."""
    async with trade(tmp_path) as there:
        session, maker = there.harbour.session, there.maker.session.identity
        copies = serial_lookup.page(OTHER, [serial_lookup.Entry("666", b"l" * 16, 0)])
        end_ms = session.clock_ms + 86_400_000
        for number in range(2):
            name, key = (
                serial_lookup.name_of(maker, OTHER, number),
                serial_lookup.key_of(maker, OTHER, number).public,
            )
            await client.describe(session, contract.Describe(name, key, end_ms, letter_digest(copies)))
            await private_data.leave(session, (), contract.PAGE_LETTER, name, copies)
        packs = [f"(01){OTHER}(21){serial}" for serial in (7, 8)]
        await there.maker.record(Commissioning, *packs, lot="B", last_day=there.maker.day(30))
        gln = await typed_events.gln_of(there.maker.book, there.linden.session.identity)
        await there.maker.record(Shipping, packs[0], receiver=gln)
        assert await reason(there.harbour, packs[0]) == "supply.on_its_way"
        assert await reason(there.harbour, f"(01){OTHER}(21)666") == "supply.not_listed"


async def test_a_reader_without_an_inventory_uses_the_manufacturers_list(tmp_path: Path) -> None:
    """A patient, or an inspector."""
    async with trade(tmp_path) as there:
        found = await verify(there.care.patient, None, scanned(code(1001)))
        assert (found.source, found.against and found.against.code) == ("maker", "supply.not_the_holder")


async def test_sell_and_verify_treat_lower_case_and_outside_codes_alike(tmp_path: Path) -> None:
    """Small letters mean the same pack to both. Of one from outside, its code alone knows the last day."""
    small, outside = f"(01){GTIN}(21)ab7", "(01)04012345678901(21)x1"
    async with trade(tmp_path) as there:
        await there.maker.make("AB7")
        assert (await asked(there.maker, small)).against is None
        sale = await selling.prepare_sale(
            there.maker.session, there.maker.book, typed_events.parse_codes([small])
        )
        await sale.sell(there.maker.session)
        assert sale.notes[0].serial == "AB7"
        assert await reason(there.maker, small) == "supply.sold_already"

        linden = there.linden
        await linden.record(Receiving, outside)
        assert "its authenticity cannot be checked" in output.sentence(await asked(linden, outside))
        with pytest.raises(Refused, match=r"supply\.expired"):
            await selling.prepare_sale(
                linden.session, linden.book, typed_events.parse_codes([f"{outside}(17)200131"])
            )
