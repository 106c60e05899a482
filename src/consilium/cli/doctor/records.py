"""Checks of the records that a running node keeps."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.cli.doctor.examined import Examined
from consilium.cli.doctor.finding import Finding, check
from consilium.cli.doctor.network import answers


@check(after=(answers,))
def replication(node: Examined) -> Iterator[Finding]:
    """The node has all its envelopes, and its records have enough reachable custodians."""
    section = (node.status or {}).get("replication") or {}
    if section.get("overdue"):
        yield Finding("records.under_replicated", section["note"])


@check(after=(answers,))
def shares(node: Examined) -> Iterator[Finding]:
    """No repair of key shares has waited for more than a minute."""
    section = (node.status or {}).get("repair") or {}
    if reason := section.get("warning") or section.get("error"):
        yield Finding("custody.repair_pending", reason)
