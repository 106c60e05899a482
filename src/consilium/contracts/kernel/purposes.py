"""The hierarchy of purposes of use. A consent to treatment covers emergency treatment, but not the reverse.

The codes are HL7's PurposeOfUse (the concepts below `PurposeOfUse` in v3-ActReason, as published in FHIR R4 4.0.1).
Unknown codes are rejected, because their scope is undefined.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.ledger.errors import Refused

PURPOSE_CHARS_MAX: Final = 16

Purpose = Annotated[str, msgspec.Meta(min_length=1, max_length=PURPOSE_CHARS_MAX)]

CHILDREN: Final[dict[str, tuple[str, ...]]] = {
    "CLINTRCH": ("CLINTRCHNPC", "CLINTRCHPC", "PRECLINTRCH"),
    "COVERAGE": ("ELIGDTRM", "ELIGVER", "ENROLLM", "MILDCRG"),
    "ETREAT": ("BTG", "ERTREAT"),
    "HMARKT": (),
    "HOPERAT": (
        *("CAREMGT", "DONAT", "FRAUD", "GOV", "HACCRED", "HCOMPL", "HDECD", "HDIRECT", "HDM", "HLEGAL"),
        *("HOUTCOMS", "HPRGRP", "HQUALIMP", "HSYSADMIN", "MEMADMIN", "MILCDM", "PATADMIN", "PATSFTY"),
        *("PERFMSR", "RECORDMGT", "SYSDEV", "TRAIN"),
    ),
    "HPAYMT": ("CLMATTCH", "COVAUTH", "COVERAGE", "REMITADV"),
    "HRESCH": ("BIORCH", "CLINTRCH", "DSRCH", "POARCH", "TRANSRCH"),
    "HSYSADMIN": ("LABELING", "METAMGT"),
    "PATRQT": ("FAMRQT", "PWATRNY", "SUPNWK"),
    "PUBHLTH": ("DISASTER", "THREAT"),
    "SYSDEV": ("HTEST",),
    "TREAT": ("CLINTRL", "COC", "ETREAT", "POPHLTH"),
}
"""Maps each top-level or parent purpose to its direct children."""

PARENT: Final[dict[str, str]] = {child: parent for parent in CHILDREN for child in CHILDREN[parent]}
PURPOSES: Final[tuple[str, ...]] = tuple(sorted({*CHILDREN, *PARENT}))
_KNOWN_PURPOSES: Final[dict[str, bool]] = dict.fromkeys(PURPOSES, True)


def require_purpose(purpose: str) -> None:
    """Check that a purpose code is known. Raises Refused `consent.unknown_purpose`."""
    if purpose not in _KNOWN_PURPOSES:
        raise Refused("consent.unknown_purpose", purpose)


def covers(granted_purpose: str, requested_purpose: str) -> bool:
    """Return whether the purpose `requested_purpose` equals `granted_purpose` or is one of its descendants."""
    return granted_purpose in with_ancestors(requested_purpose)


def with_ancestors(purpose: str) -> tuple[str, ...]:
    """Return a purpose and its ancestors. A grant of any of them covers `purpose`."""
    return _ANCESTORS.get(purpose, (purpose,))


def _compute_ancestors(purpose: str) -> tuple[str, ...]:
    parent = PARENT.get(purpose)
    return (purpose,) if parent is None else (purpose, *_compute_ancestors(parent))


_ANCESTORS: Final[dict[str, tuple[str, ...]]] = {purpose: _compute_ancestors(purpose) for purpose in PURPOSES}
"""The precomputed ancestors of each purpose, because one request may look them up thousands of times."""
