"""Recognise the record of an overridden alert, and decide who may see it. The gateway and the node share this rule."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any, Final

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts

RECORD_SYSTEM: Final = "urn:consilium:record"
SENSITIVE_CODES: Final = frozenset(
    ["ADOL", "ETH", "GDIS", "HIV", "PHY", "PSY", "R", "SDV", "SEX", "unclassified"]
)
"""The security labels of a sensitive override. Earlier releases gave it those of all categories."""


def is_override(issue: Mapping[str, Any]) -> bool:
    """Return whether a DetectedIssue has a card's UUID and a clinician's ledger id, as every release's overrides do."""
    has_card_id = any(
        str(identifier.get("value")).startswith("urn:uuid:") for identifier in parts(issue.get("identifier"))
    )
    return has_card_id and bool(_clinicians(issue))


def source_ids(issue: Mapping[str, Any]) -> set[str]:
    """Return the ids of the records that an overridden alert was about."""
    return _identifiers(issue.get("evidence"), "detail", RECORD_SYSTEM)


def is_hidden_override(issue: Mapping[str, Any], reader: bytes, readable_ids: Set[str]) -> bool:
    """Return whether a DetectedIssue is another clinician's override of a sensitive alert that the reader may not see.

    The reader sees it only if it names the alert's sources, and all of them are among `readable_ids`.
    """
    codes = {
        str(label.get("code")) for meta in parts(issue.get("meta")) for label in parts(meta.get("security"))
    }
    sources = source_ids(issue)
    return (
        is_override(issue)
        and not codes.isdisjoint(SENSITIVE_CODES)
        and reader.hex() not in _clinicians(issue)
        and not (sources and sources <= readable_ids)
    )


def _clinicians(issue: Mapping[str, Any]) -> set[str]:
    return _identifiers(issue.get("mitigation"), "author", IDENTITY_SYSTEM)


def _identifiers(elements: Any, name: str, system: str) -> set[str]:
    """Return the values of one system's identifiers in the references with this name."""
    return {
        str(identifier.get("value"))
        for element in parts(elements)
        for reference in parts(element.get(name))
        for identifier in parts(reference.get("identifier"))
        if identifier.get("system") == system
    }
