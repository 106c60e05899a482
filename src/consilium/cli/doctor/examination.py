"""Run all doctor checks in order."""

from __future__ import annotations

from consilium.cli.doctor import (
    certificates,
    confidentiality,
    continuity,
    database_checks,
    gateway_checks,
    hospital,
    host_checks,
    network,
    own_files,
    pilot,
    records,
    remote,
    signing_keys,
    staff,
    strict_mode,
)
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import CHECKS as CHECKS, CheckFunction, Finding
from consilium.cli.doctor.remedies import finding_from_error
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors

MODULES = (
    own_files,
    host_checks,
    database_checks,
    certificates,
    network,
    continuity,
    hospital,
    gateway_checks,
    records,
    staff,
    strict_mode,
    confidentiality,
    signing_keys,
    remote,
    pilot,
)
"""The modules that define the checks."""
NODE_CHECKS = (
    *(network.address, network.peers, network.programs, network.components, own_files.start),
    *(host_checks.duplicate_key, host_checks.ports, continuity.history, continuity.archives),
    *(own_files.node_key, continuity.recovery, records.replication, records.shares, records.encryption),
)
"""The checks that do not apply to a remote member."""
NOT_A_NODE_CODES = ("cli.bad_value", "config.missing")
"""The error codes which mean that the folder is not a node's."""


def examine(node: ExaminedNode) -> list[Finding]:
    """Run all checks and return the findings, one per cause.

    Raises `Refused` (`NOT_A_NODE_CODES`) if the folder is not a node's.
    """
    findings: dict[tuple[str, str], Finding] = {}
    failed_checks: set[CheckFunction] = set()
    for check in CHECKS:
        if failed_checks & {*check.after}:
            failed_checks.add(check.function)  # a skipped check also blocks the checks that depend on it
            continue
        if check.function in NODE_CHECKS and node.config.node.is_remote:
            continue
        check_findings: list[Finding] = []
        try:
            with disk_errors.translate_disk_errors(node.folder):
                check_findings.extend(check.function(node))
        except Refused as refusal:
            if check.function is own_files.configuration and refusal.code in NOT_A_NODE_CODES:
                raise
            check_findings.append(finding_from_error(node, refusal))
        if check_findings:
            failed_checks.add(check.function)
        findings.update({(finding.code, finding.detail): finding for finding in check_findings})
    return list(findings.values())
