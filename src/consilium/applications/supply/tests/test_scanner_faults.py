"""A code that a scanner garbled is reported as the scanner's fault, and never as a copy."""

from __future__ import annotations

import pytest

from consilium.applications.supply.cli import output
from consilium.applications.supply.formats.codes import read, scanned
from consilium.applications.supply.model.gs1_keys import Pack, Product
from consilium.applications.supply.tests.traders import GTIN, LOT, code, trade
from consilium.applications.supply.workflows.verify import verify
from consilium.ledger.errors import Refused

SCAN = f"01{GTIN}211001"


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (f"]Q1https://id.gs1.org/01/{GTIN}/21/1001", Pack(GTIN, "1001")),
        (f"\x02]d2{SCAN}\N{LEFT RIGHT ARROW}10LA26\x03", Pack(GTIN, "1001")),
        (f"]E0{GTIN[1:]}", Product(GTIN)),
    ],
)
def test_prefixes_and_framing_are_removed(text, key):
    assert read(text) == key


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        (f"]D2{SCAN}", "caps_lock"),
        (f"+d2{SCAN}", "keyboard_layout"),
        (f"{SCAN}ß7", "keyboard_layout"),
        (SCAN.translate(str.maketrans("1234567890", "&é\"'(-è_çà")), "keyboard_layout"),
        (SCAN.translate(str.maketrans("1234567890", "!@#$%^&*()")), "keyboard_layout"),
        (SCAN.translate(str.maketrans("1234567890", "+ěščřžýáíé")), "keyboard_layout"),
        (f"{SCAN}\N{CYRILLIC CAPITAL LETTER EF}", "keyboard_layout"),
        (f"01{GTIN}172802292155555555555555555510LA26", "lost_separator"),
    ],
)
def test_scanner_faults_are_diagnosed_from_the_code_alone(text, fault):
    with pytest.raises(Refused) as refusal:
        scanned(text)
    assert refusal.value.code == f"supply.{fault}"


async def test_scanner_faults_are_diagnosed_by_comparison_with_known_packs(tmp_path):
    async with trade(tmp_path) as there:
        await there.maker.make("7ZK", "aB3")
        await there.maker.send(there.linden, "7ZK", "aB3")
        await there.linden.receive()
        expiry = f"17{there.maker.day(400):%y%m%d}"
        everywhere = {
            code("Ab3"): "caps_lock",
            code("7YK"): "keyboard_layout",
            f"01{GTIN}{expiry}217ZK10{LOT}": "lost_separator",
            f"01{GTIN}{expiry}217ZK_10{LOT}": "lost_separator",
            f"01{GTIN}{expiry}10{LOT}217ZK": "lost_separator",
            code("7XK"): "not_listed",
        }
        with_the_lot = {
            f"{code('7zk')}(10){LOT.lower()}": "caps_lock",
            f"{code(1001)}(10)LQ26": "keyboard_layout",
            f"{SCAN}\x1d10{LOT}11230101": "lost_separator",
            f"{code(1001)}(10)LB26": "not_as_printed",
        }
        for who, faults in ((there.linden, everywhere | with_the_lot), (there.harbour, everywhere)):
            for text, fault in faults.items():
                found = await verify(who.session, who.book, scanned(text))
                assert found.against.code == f"supply.{fault}", text
                assert ("copy" in output.sentence(found)) == fault.startswith("not_")
        with pytest.raises(Refused, match=r"supply\.keyboard_layout"):
            await there.linden.sell("7YK")
