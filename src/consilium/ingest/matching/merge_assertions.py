"""Explain a message's patient merge or link assertion to the operator, with the command that applies it.

Assertions are never applied automatically, because wrong merges are common.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.validation.patient_identifiers import says_who

SAID: Final = {
    "one": "reports that two patients are the same person",
    "two": "reports that two linked patients are different people",
    "moved": "reports that records belong to another patient",
}


def accounts(
    journal: IntakeJournal, numbers: Sequence[Mapping[str, Any]], systems: Iterable[str]
) -> list[bytes]:
    """Return the accounts that have any of these identifiers."""
    said = says_who({"identifier": list(numbers)}, None, systems)
    return list(
        dict.fromkeys(one.identity for key in said.keys for one in journal.known_by(key) if one.identity)
    )


def command(
    claim: MergeAssertion, sides: Sequence[Sequence[bytes]], node: str, patients: Path | None
) -> str | None:
    """Return the command that applies an assertion, or None unless each side is exactly one distinct account.

    `node` is the node's folder, and `patients` is the folder of patient wallets.
    """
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


def describe_action(claim: MergeAssertion, sides: Sequence[Sequence[bytes]], typed: str | None) -> str:
    """Return a sentence that tells the operator what to do. `typed` is the command, if there is one."""
    mine, theirs = (", ".join(one.hex() for one in side) for side in sides)
    if not mine or not theirs:
        if not mine and not theirs:
            return "No account here has these identifiers: there is nothing to do."
        return f"Only account {mine or theirs} is known here: there is nothing to do."
    if mine == theirs:
        way = (
            "check which patient each of its records belongs to"
            if claim.says == "two"
            else "there is nothing to do"
        )
        return f"Both identifiers belong to account {mine}: {way}."
    way = f": {typed}" if typed is not None else ", with both wallets (docs/guides/users/cli.md)"
    return f"Nothing was changed. If you have verified this for accounts {mine} and {theirs}, apply it{way}"
