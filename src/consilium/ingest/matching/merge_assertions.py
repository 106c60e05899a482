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

ASSERTION_DESCRIPTIONS: Final = {
    "one": "reports that two patients are the same person",
    "two": "reports that two linked patients are different people",
    "moved": "reports that records belong to another patient",
}


def find_accounts(
    journal: IntakeJournal, patient_numbers: Sequence[Mapping[str, Any]], systems: Iterable[str]
) -> list[bytes]:
    """Return the accounts that have any of these identifiers."""
    identifiers = says_who({"identifier": list(patient_numbers)}, None, systems)
    return list(
        dict.fromkeys(
            patient.identity
            for key in identifiers.keys
            for patient in journal.known_by(key)
            if patient.identity
        )
    )


def build_command(
    assertion: MergeAssertion,
    accounts_per_side: Sequence[Sequence[bytes]],
    node_folder: str,
    wallet_folder: Path | None,
) -> str | None:
    """Return the command that applies an assertion, or None unless each side is exactly one distinct account.

    `node_folder` is the node's folder, and `wallet_folder` is the folder of patient wallets.
    """
    if any(len(side) != 1 for side in accounts_per_side) or accounts_per_side[0] == accounts_per_side[1]:
        return None
    patient_account, other_account = (side[0].hex() for side in accounts_per_side)
    wallet_paths = [
        str(wallet_folder / account) if wallet_folder is not None else account
        for account in (patient_account, other_account)
    ]
    if assertion.says == "one":
        wallet_options = (
            ["--kept-wallet", wallet_paths[0], "--kept-wallet", wallet_paths[1]]
            if wallet_folder is not None
            else []
        )
        arguments = ["patients", "link", "--node", node_folder, *wallet_options, "--out", "link"]
        return shlex.join(["consilium", *arguments]) if wallet_options else None
    if assertion.says == "two":
        arguments = [
            "patients",
            "unlink",
            "--node",
            node_folder,
            "--wallet",
            wallet_paths[0],
            "--account",
            other_account,
            "--list",
        ]
        return shlex.join(["consilium", *arguments]) if wallet_folder is not None else None
    return (
        f"consilium records move RECORD {shlex.join(['--account', patient_account, '--node', node_folder])}"
    )


def describe_action(
    assertion: MergeAssertion, accounts_per_side: Sequence[Sequence[bytes]], command_line: str | None
) -> str:
    """Return a sentence that tells the operator what to do. `command_line` is the command, if there is one."""
    patient_accounts, other_accounts = (
        ", ".join(account.hex() for account in side) for side in accounts_per_side
    )
    if not patient_accounts or not other_accounts:
        if not patient_accounts and not other_accounts:
            return "No account here has these identifiers: there is nothing to do."
        return f"Only account {patient_accounts or other_accounts} is known here: there is nothing to do."
    if patient_accounts == other_accounts:
        advice = (
            "check which patient each of its records belongs to"
            if assertion.says == "two"
            else "there is nothing to do"
        )
        return f"Both identifiers belong to account {patient_accounts}: {advice}."
    advice = (
        f": {command_line}" if command_line is not None else ", with both wallets (docs/guides/users/cli.md)"
    )
    return (
        f"Nothing was changed. If you have verified this for accounts {patient_accounts} and {other_accounts}, "
        f"apply it{advice}"
    )
