"""Run all doctor checks in order."""

from __future__ import annotations

from consilium.cli.doctor import (
    certificates,
    continuity,
    database_checks,
    hospital,
    host_checks,
    network,
    own_files,
    records,
)
from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import CHECKS as CHECKS, CheckFunction, Finding
from consilium.cli.doctor.remedies import finding_from_error
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors

MODULES = (own_files, host_checks, database_checks, certificates, network, continuity, hospital, records)
"""The modules that define the checks."""
NO_FOLDER = ("cli.bad_value", "config.missing")
"""The error codes which mean that the folder is not a node's."""


def examine(node: Examined) -> list[Finding]:
    """Run all checks and return the findings, one per cause.

    Raises `Refused` (NO_FOLDER) if the folder is not a node's.
    """
    findings: dict[tuple[str, str], Finding] = {}
    troubled: set[CheckFunction] = set()
    for one in CHECKS:
        if troubled & {*one.after}:
            troubled.add(one.look)  # a skipped check also blocks the checks that depend on it
            continue
        told: list[Finding] = []
        try:
            with disk_errors.translate_disk_errors(node.folder):
                told.extend(one.look(node))
        except Refused as refusal:
            if one.look is own_files.configuration and refusal.code in NO_FOLDER:
                raise
            told.append(finding_from_error(node, refusal))
        if told:
            troubled.add(one.look)
        findings.update({(each.code, each.detail): each for each in told})
    return list(findings.values())
