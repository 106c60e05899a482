"""Recognise the FHIR Consents that restrict sharing, and convert them to provisions that permit nothing."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import DENY
from consilium.formats import strict
from consilium.formats.fhir.values import code, parts, text
from consilium.ingest.consent.actors import identities_in
from consilium.ingest.consent.fhir_import import Draft, Known, read_consent
from consilium.ingest.consent.terminology import ACT_REASON, RESEARCH, ConsentRefused


def is_denial(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource is an active Consent that denies access. A refusal of treatment is not."""
    if _status(resource) != "active":
        return False
    root, *exceptions = _provisions(resource) or [{}]
    if "type" in root:
        return _folded(root["type"]) == DENY
    is_opt_out = any(_folded(rule).startswith("optout") for rule in code(resource.get("policyRule")))
    return is_opt_out or any(_folded(exception.get("type")) == DENY for exception in exceptions)


def is_ended(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource says that a choice about sharing was rejected or no longer holds."""
    is_over = _status(resource) in ("inactive", "rejected", "entered-in-error")
    return is_over and RESEARCH not in _scopes(resource)


def read_denial(resource: Mapping[str, Any], class_map: ClassMap, now_ms: int) -> Draft:
    """Convert a denial for the account of `class_map`. Its repetitions give equal provisions. Raises ConsentRefused."""
    root = dict(next(iter(_provisions(resource)), {"type": DENY}))
    if RESEARCH in _scopes(resource):
        root.setdefault("purpose", [{"system": ACT_REASON, "code": "HRESCH"}])
    if any("data" in provision for provision in _provisions(resource)):
        raise ConsentRefused(
            "Consent.provision.data", "names records, which needs `consilium consent import`"
        )
    reference = f"Patient/{class_map.patient.hex()}"
    denial = {name: value for name, value in resource.items() if name not in ("performer", "dateTime")}
    denial |= {"patient": {"reference": reference}, "provision": root}
    parties = identities_in(denial)
    context = Known(class_map.patient, class_map, parties, parties, zone=strict.date_zone())
    draft = read_consent(denial, context, now_ms)
    if any(provision.effect != DENY for provision in draft.provisions):
        raise ConsentRefused("Consent.provision", "also permits access, which the patient must sign")
    provisions = (
        provision if provision.not_before > now_ms else msgspec.structs.replace(provision, not_before=0)
        for provision in draft.provisions
    )
    return draft._replace(provisions=tuple(provisions))


def _status(resource: Mapping[str, Any]) -> str:
    """Return the status of a Consent that may concern access, or an empty string for any other resource."""
    if resource.get("resourceType") != "Consent" or _scopes(resource) & {"adr", "treatment"}:
        return ""
    return _folded(resource.get("status"))


def _scopes(resource: Mapping[str, Any]) -> set[str]:
    return set(map(_folded, code(resource.get("scope"))))


def _provisions(parent: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [
        provision for child in parts(parent.get("provision")) for provision in (child, *_provisions(child))
    ]


def _folded(value: Any) -> str:
    return text(value).strip().lower()
