"""All checks, one after the other."""

from __future__ import annotations

from consilium.cli.doctor import certificates, hospital, network, own_files, surroundings
from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import CHECKS as CHECKS, Finding, Look
from consilium.cli.doctor.remedies import found
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors

MODULES = (own_files, surroundings, certificates, network, hospital)
"""Where the checks stand."""
NO_FOLDER = ("cli.bad_value", "config.missing")
"""What the configuration is refused with where the folder is no node's."""


def examine(node: Examined) -> list[Finding]:
    """What is wrong with a node, each cause once. Raises Refused where its folder is none: see NO_FOLDER."""
    findings: dict[tuple[str, str], Finding] = {}
    troubled: set[Look] = set()
    for one in CHECKS:
        if troubled & {*one.after}:
            troubled.add(one.look)  # what it would have told is not known: nor can others rely on it
            continue
        told: list[Finding] = []
        try:
            with disk_errors.told(node.folder):
                told.extend(one.look(node))
        except Refused as refusal:
            if one.look is own_files.configuration and refusal.code in NO_FOLDER:
                raise
            told.append(found(node, refusal))
        if told:
            troubled.add(one.look)
        findings.update({(each.code, each.detail): each for each in told})
    return list(findings.values())
