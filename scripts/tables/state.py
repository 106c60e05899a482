"""Generate the state key reference from the comments in `contracts/kernel/keys.py` and the contracts' slots.

A comment names the parts of a key. It is an error if the comment disagrees with the slot about their widths or
value type.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final, NamedTuple

from consilium.appkit import plugins
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.operation import Contract, Slot
from consilium.contracts.registry import CONTRACTS
from scripts.tables.markdown import prose, table

SENTENCE: Final = re.compile(
    r'^[A-Z_]+: Final = (?:\(\n    )?b"(?P<prefix>.)"  # (?P<parts>.*?) ?-> (?P<kind>[\w.]+)(?:, (?P<said>.*))?$',
    re.MULTILINE,
)
PART: Final = re.compile(
    r"(?P<name>[a-z][a-z ,]*?)(?: \([^)]*\))?:(?P<width>u?\d+)(?:be)?(?: \([^)]*\))?(?: |$)"
)


class Family(NamedTuple):
    """The documentation of one key prefix: its parts with their widths in bytes, and its value."""

    parts: tuple[tuple[str, int], ...]
    kind: str
    said: str


def families() -> dict[bytes, Family]:
    """Parse the comments in `keys.py`, by prefix."""
    found = {}
    for sentence in SENTENCE.finditer(Path(keys.__file__).read_text(encoding="utf-8")):
        parts = tuple((one["name"].strip(), _bytes(one["width"])) for one in PART.finditer(sentence["parts"]))
        kind = sentence["kind"].rpartition(".")[2]
        found[sentence["prefix"].encode()] = Family(parts, kind, sentence["said"] or "")
    return found


def slots() -> dict[bytes, tuple[Contract, Slot[Any]]]:
    """Return the slots that the contracts declare, by prefix."""
    every = (*CONTRACTS, *plugins.contracts())
    return {slot.prefix: (contract, slot) for contract in every for slot in contract.slots}


def page() -> str:
    """Generate the state key table, with one row for each key prefix, sorted by prefix."""
    told = families()
    rows = []
    for prefix, (contract, slot) in sorted(slots().items()):
        family = told.get(prefix) or Family(tuple(("id", width) for width in slot.parts), "", "")
        if told.get(prefix) and (tuple(width for _, width in family.parts), family.kind) != (
            slot.parts,
            slot.kind.__name__,
        ):
            raise ValueError(f"the comment on {prefix!r} in contracts/kernel/keys.py does not match {slot}")
        key = " ".join([f"`{_shown(prefix)}`", *(f"{name}:{width}" for name, width in family.parts)])
        said = family.said or (slot.kind.__doc__ or "").strip().partition("\n")[0].rstrip(".")
        value = f"{slot.kind.__name__} [{', '.join(slot.kind.__struct_fields__)}]"
        rows.append((key, f"`{value}`", prose(said), contract.name))
    return table(("key", "value", "meaning", "contract"), rows)


def _bytes(width: str) -> int:
    return int(width[1:]) // 8 if width.startswith("u") else int(width)


def _shown(prefix: bytes) -> str:
    return prefix.decode("ascii") if len(prefix) == 1 else f"0x{prefix.hex()}"
