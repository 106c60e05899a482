"""Validate the FHIR resources that an application publishes, with the same rules as imported records."""

from __future__ import annotations

from consilium.ingest.validation.structure import check_resource


def fhir_problems(resource: object) -> list[str]:
    """Return a resource's first violations of FHIR R4, each with its element's path. Profiles are not checked."""
    return [f"{path}: {reason}" if path else reason for path, reason in check_resource(resource).faults]
