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
from scripts.tooling.docs.markdown import prose, table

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
    type_name: str
    description: str


def families() -> dict[bytes, Family]:
    """Parse the comments in `keys.py`, by prefix."""
    families_by_prefix = {}
    for match in SENTENCE.finditer(Path(keys.__file__).read_text(encoding="utf-8")):
        parts = tuple((part["name"].strip(), _bytes(part["width"])) for part in PART.finditer(match["parts"]))
        type_name = match["kind"].rpartition(".")[2]
        families_by_prefix[match["prefix"].encode()] = Family(parts, type_name, match["said"] or "")
    return families_by_prefix


def slots() -> dict[bytes, tuple[Contract, Slot[Any]]]:
    """Return the typed state tables (`Slot`) that the contracts declare, by key prefix."""
    all_contracts = (*CONTRACTS, *plugins.contracts())
    return {slot.prefix: (contract, slot) for contract in all_contracts for slot in contract.slots}


def page() -> str:
    """Generate the state key table, with one row for each key prefix, sorted by prefix."""
    documented_families = families()
    rows = []
    for prefix, (contract, slot) in sorted(slots().items()):
        family = documented_families.get(prefix) or Family(
            tuple(("id", width) for width in slot.parts), "", ""
        )
        if documented_families.get(prefix) and (
            tuple(width for _, width in family.parts),
            family.type_name,
        ) != (
            slot.parts,
            slot.kind.__name__,
        ):
            raise ValueError(f"the comment on {prefix!r} in contracts/kernel/keys.py does not match {slot}")
        key = " ".join([f"`{_format_prefix(prefix)}`", *(f"{name}:{width}" for name, width in family.parts)])
        description = family.description or (slot.kind.__doc__ or "").strip().partition("\n")[0].rstrip(".")
        value = f"{slot.kind.__name__} [{', '.join(slot.kind.__struct_fields__)}]"
        rows.append((key, f"`{value}`", prose(description), contract.name))
    return table(("key", "value", "meaning", "contract"), rows)


def _bytes(width: str) -> int:
    return int(width[1:]) // 8 if width.startswith("u") else int(width)


def _format_prefix(prefix: bytes) -> str:
    return prefix.decode("ascii") if len(prefix) == 1 and b"!" <= prefix <= b"~" else f"0x{prefix.hex()}"
