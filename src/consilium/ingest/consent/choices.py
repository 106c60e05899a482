"""Recognise the FHIR Consents that restrict sharing, and convert them to provisions that permit nothing."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import DENY
from consilium.contracts.kernel.purposes import PARENT, PURPOSES
from consilium.contracts.people.blocks import REPRESENTATIVE_PURPOSE
from consilium.formats import strict
from consilium.formats.clinical.directives import is_directive
from consilium.formats.fhir.values import code, parts, text
from consilium.ingest.consent.actors import identities_in
from consilium.ingest.consent.fhir_import import Draft, Known, read_consent
from consilium.ingest.consent.terminology import ACT_REASON, RESEARCH, ConsentRefused

_SHARING_PURPOSES: Final = sorted({*PURPOSES} - {*PARENT, REPRESENTATIVE_PURPOSE})
"""Every top-level purpose except the patient's own request, under which her guardians and apps read."""
_READING_ACTIONS: Final = frozenset({"access", "disclose"})


def is_denial(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource is an active Consent that denies access. A refusal of treatment is not."""
    if _status(resource) != "active":
        return False
    root = next(iter(_provisions(resource)), {})
    return _folded(root["type"]) == DENY if "type" in root else _restricts(resource)


def review_reason(resource: Mapping[str, Any]) -> str:
    """Return why staff must act on a Consent that may restrict sharing but is no denial, or else an empty string."""
    status = _status(resource)
    if status in ("inactive", "rejected", "entered-in-error") and RESEARCH not in _scopes(resource):
        return "the sender ended a Consent, which changes no consent on the ledger"
    if status == "active" and _restricts(resource) and not is_denial(resource):
        return "the Consent both permits and denies access, which needs `consilium consent import`"
    return ""


def read_denial(
    resource: Mapping[str, Any], class_map: ClassMap, now_ms: int, *, spares_own_requests: bool = False
) -> Draft:
    """Convert a denial for the account of `class_map`. Its repetitions give equal provisions. Raises ConsentRefused.

    With `spares_own_requests`, a denial of everything to everybody leaves out the purpose `PATRQT`.
    """
    root = dict(next(iter(_provisions(resource)), {"type": DENY}))
    if (actions := code(root.get("action"))) and actions <= _READING_ACTIONS:
        del root["action"]
    is_blanket = root.keys() <= {"id", "type", "period"}
    if "type" not in root and root.keys() & {"actor", "purpose"}:
        # In FHIR R4, such a provision can be the exception to the opt-out, and so name who may still read.
        raise ConsentRefused("Consent.provision.type", "is missing, so the provision may permit or deny")
    ignored_names = {"performer", "dateTime"}
    if _has_opt_out_rule(resource) or root.get("actor") or root.get("purpose"):
        # Otherwise only the policy may say what the patient refuses, which could be just marketing.
        ignored_names.add("policy")
    if RESEARCH in _scopes(resource):
        root["purpose"] = root.get("purpose") or [{"system": ACT_REASON, "code": "HRESCH"}]
    elif is_blanket and spares_own_requests:
        root["purpose"] = [{"system": ACT_REASON, "code": purpose} for purpose in _SHARING_PURPOSES]
    if any("data" in provision for provision in _provisions(resource)):
        raise ConsentRefused(
            "Consent.provision.data", "names records, which needs `consilium consent import`"
        )
    reference = f"Patient/{class_map.patient.hex()}"
    denial = {name: value for name, value in resource.items() if name not in ignored_names}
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
    if (
        resource.get("resourceType") != "Consent"
        or _scopes(resource) & {"adr", "treatment"}
        or is_directive(resource)
    ):
        return ""
    return _folded(resource.get("status"))


def _restricts(resource: Mapping[str, Any]) -> bool:
    effects = [_folded(provision.get("type")) for provision in _provisions(resource)]
    return DENY in effects or _has_opt_out_rule(resource)


def _has_opt_out_rule(resource: Mapping[str, Any]) -> bool:
    return any(_folded(rule).startswith("optout") for rule in code(resource.get("policyRule")))


def _scopes(resource: Mapping[str, Any]) -> set[str]:
    return set(map(_folded, code(resource.get("scope"))))


def _provisions(parent: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [
        provision for child in parts(parent.get("provision")) for provision in (child, *_provisions(child))
    ]


def _folded(value: Any) -> str:
    return text(value).strip().lower()
