"""docs/reference/state.md names every key of state as the contracts declare it: whoever reads it finds an entry by
it."""

from __future__ import annotations

import re

from consilium.appkit import plugins
from consilium.contracts.kernel import keys
from consilium.contracts.people.preferences import PREFERENCES
from consilium.contracts.registry import CONTRACTS
from tests.architecture.rules import PROJECT

ROW = re.compile(r"^\| `(\S+)`((?: [^|]*?:\d+)*) \| `(\w+) \[(.*?)\]` \| \S", re.MULTILINE)


def _prefix(shown: str) -> bytes:
    return bytes.fromhex(shown[2:]) if shown.startswith("0x") else shown.replace(r"\|", "|").encode("ascii")


def test_the_state_reference_lists_each_key_with_its_parts_and_value() -> None:
    rows = ROW.findall((PROJECT / "docs/reference/state.md").read_text(encoding="utf-8"))
    told = {
        _prefix(prefix): (tuple(map(int, re.findall(r":(\d+)", parts))), kind, tuple(fields.split(", ")))
        for prefix, parts, kind, fields in rows
    }
    slots = [slot for one in (*CONTRACTS, *plugins.contracts()) for slot in one.slots]
    assert told == {one.prefix: (one.parts, one.kind.__name__, one.kind.__struct_fields__) for one in slots}


def test_the_state_references_example_decodes_as_documented() -> None:
    chosen = PREFERENCES.decode(bytes.fromhex("93c2c3c2"))
    assert (keys.PREFERENCES, chosen.emergency_deny, chosen.opt_out) == (b"P", False, True)
