"""Checks for an 837 that the pyx12 maps do not cover. They ensure that `ClaimBatch.claims` can yield every claim."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from consilium.applications.claims.formats.x12.findings import Findings
from consilium.applications.claims.formats.x12.model.base import Kind
from consilium.applications.claims.formats.x12.syntax import Elements, element

SERVICE_SEGMENTS: Final = {"837P": "SV1", "837I": "SV2", "837D": "SV3"}
_CHARGES: Final = {"SV1": 2, "SV2": 3, "SV3": 2}
_PARTIES: Final = {
    "20": {"85": "billing provider"},
    "22": {"IL": "subscriber", "PR": "payer"},
    "23": {"QC": "patient"},
}


def check_claims(kind: Kind, segments: Sequence[Elements], findings: Findings) -> None:
    """Report missing parties, claims, services and charges."""
    starts = [index for index, segment in enumerate(segments) if segment[0] == "HL"]
    for start, end in pairwise([*starts, len(segments)]):
        level = element(segments[start], 3)
        first_claim = next((index for index in range(start, end) if segments[index][0] == "CLM"), end)
        next_level = element(segments[end], 3) if end < len(segments) else ""
        if level == "20" and first_claim < end:
            findings.segment_error(first_claim, "CLM", "2", "must follow a subscriber or a patient")
        elif level == "20" and next_level != "22":
            findings.segment_error(end, "HL", "3", "is missing (subscriber level)")
        elif first_claim == end and (level == "23" or (level == "22" and next_level != "23")):
            findings.segment_error(end, "CLM", "3", "is missing")
        if kind == "837D":
            _check_parties(level, segments, range(start, first_claim), findings)
    _check_services(SERVICE_SEGMENTS[kind], segments, findings)


def _check_parties(level: str, segments: Sequence[Elements], span: range, findings: Findings) -> None:
    names = {element(segments[index], 1) for index in span if segments[index][0] == "NM1"}
    for role, title in _PARTIES.get(level, {}).items():
        if role not in names:
            findings.segment_error(span.stop, "NM1", "3", f"is missing ({title})")
    if level == "22" and not any(segments[index][0] == "SBR" for index in span):
        findings.segment_error(span.start + 1, "SBR", "3", "is missing")


def _check_services(service_segment_id: str, segments: Sequence[Elements], findings: Findings) -> None:
    for index, segment in enumerate(segments):
        if segment[0] == "LX" and (
            index + 1 == len(segments) or segments[index + 1][0] != service_segment_id
        ):
            findings.segment_error(index + 1, service_segment_id, "3", "is missing")
        elif segment[0] == service_segment_id:
            for number in (1, _CHARGES[service_segment_id]):
                if not element(segment, number):
                    findings.element_error(index, (number, 0), "1", "is missing")
