"""What a message says of two patients, for whoever knows the persons: which accounts it is about, and what to type.

A message alone links, parts and moves nothing: wrong merges are common enough to have messages that undo them.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.readers.reader import Claim
from consilium.ingest.validation.patient_identifiers import says_who

SAID: Final = {
    "one": "says that two patients are one",
    "two": "says that two patients are not one after all",
    "moved": "says that records belong to another patient",
}


def accounts(
    journal: IntakeJournal, numbers: Sequence[Mapping[str, Any]], systems: Iterable[str]
) -> list[bytes]:
    """The accounts that have one of the numbers."""
    said = says_who({"identifier": list(numbers)}, None, systems)
    return list(
        dict.fromkeys(one.identity for key in said.keys for one in journal.known_by(key) if one.identity)
    )


def command(claim: Claim, sides: Sequence[Sequence[bytes]], node: str, patients: Path | None) -> str | None:
    """What does it, where there is something to do: for one account on each side, and not the same. `node` is the
    node's folder, `patients` that of the wallets."""
    if any(len(side) != 1 for side in sides) or sides[0] == sides[1]:
        return None
    mine, theirs = (side[0].hex() for side in sides)
    kept = [str(patients / one) if patients is not None else one for one in (mine, theirs)]
    if claim.says == "one":
        wallets = ["--kept-wallet", kept[0], "--kept-wallet", kept[1]] if patients is not None else []
        words = ["patients", "link", "--node", node, *wallets, "--out", "link"]
        return shlex.join(["consilium", *words]) if wallets else None
    if claim.says == "two":
        words = ["patients", "unlink", "--node", node, "--wallet", kept[0], "--account", theirs, "--list"]
        return shlex.join(["consilium", *words]) if patients is not None else None
    return f"consilium records move RECORD {shlex.join(['--account', mine, '--node', node])}"


def told(claim: Claim, sides: Sequence[Sequence[bytes]], typed: str | None) -> str:
    """What there is to do, in a sentence. `typed` is the command."""
    mine, theirs = (", ".join(one.hex() for one in side) for side in sides)
    if not mine or not theirs:
        if not mine and not theirs:
            return "No account here has their numbers: there is nothing to do."
        return f"Only account {mine or theirs} is known here: there is nothing to do."
    if mine == theirs:
        way = "look whose its records are" if claim.says == "two" else "there is nothing to do"
        return f"Both numbers are those of account {mine}: {way}."
    way = f": {typed}" if typed is not None else ", with both wallets (docs/guides/users/cli.md)"
    return f"Nothing was changed. If you know that it is so of accounts {mine} and {theirs}{way}"
