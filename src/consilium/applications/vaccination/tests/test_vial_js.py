"""The page reads a vial's GS1 code in each form that a scanner or a person enters."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from tests.web.conftest import node_program as node_program, run_node as run_node

GTIN = "09521001000123"
VIAL = {"gtin": GTIN, "lot": "FL31A4", "expiry": "2028-02-29"}
CASES = {
    f"]d201{GTIN}1728022910FL31A4": VIAL,
    f"\x1d01{GTIN}10FL31A4\x1d21SERIAL17\x1d17280200": VIAL,
    f"(01){GTIN} (17)280229 (10)FL31A4": VIAL,
    f"https://id.example/01/{GTIN}/10/FL31A4?17=280229": VIAL,
    GTIN[1:]: {"gtin": GTIN, "lot": "", "expiry": ""},
    f"01{GTIN[:-1]}410FL31A4": None,
    f"01{GTIN}17270229": None,
    f"01{GTIN}172802": None,
    "shc:/5676": None,
}


def test_the_lot_and_expiry_date_are_read(run_node: Callable[..., str]) -> None:
    module = (Path(__file__).parents[1] / "portal" / "work" / "vial.ts").as_uri()
    script = f'const {{ readVial }} = await import("{module}");'
    script += f"console.log(JSON.stringify({json.dumps([*CASES])}.map(readVial)));"
    assert json.loads(run_node("--input-type=module", "--eval", script)) == [*CASES.values()]
