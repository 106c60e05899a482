"""Recognise the FHIR Consents that restrict sharing, and convert them to provisions that permit nothing."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import DENY
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.contracts.kernel.purposes import PARENT, PURPOSES
from consilium.contracts.people.blocks import REPRESENTATIVE_PURPOSE
from consilium.contracts.people.choices import AGREED, REFUSED, Decision
from consilium.formats import dates, strict
from consilium.formats.clinical.directives import is_directive
from consilium.formats.fhir.values import code, parts, text
from consilium.ingest.consent.actors import identities_in
from consilium.ingest.consent.fhir_import import Draft, Known, read_consent
from consilium.ingest.consent.terminology import ACT_REASON, RECORD_CLASS, RESEARCH, ConsentRefused

_SHARING_PURPOSES: Final = sorted({*PURPOSES} - {*PARENT, REPRESENTATIVE_PURPOSE})
"""Every top-level purpose except the patient's own request, under which her guardians and apps read."""
_READING_ACTIONS: Final = frozenset({"access", "disclose"})
LASTING_MS_MIN: Final = 50 * 365 * DAY_MS
"""A choice has no end, so a Consent that ends sooner than this cannot become one."""
CLOCK_SKEW_MS_MAX: Final = 300_000


class StatedChoice(NamedTuple):
    """A Consent's agreement to sharing or refusal of it. `chosen_ms` is None if the Consent has no usable date."""

    decision: Decision
    chosen_ms: int | None
    reference: str = ""
    is_whole_day: bool = False


def stated_choice(resource: Mapping[str, Any], now_ms: int) -> StatedChoice | None:
    """Return the choice of a Consent that refuses all sharing, or that permits everybody to treat the patient.

    The result is None if the Consent says more than a choice can, for example by naming a reader or an early end.
    """
    provisions = _provisions(resource)
    if _status(resource) != "active" or RESEARCH in _scopes(resource) or len(provisions) > 1:
        return None
    root = dict(next(iter(provisions), {}))
    if (actions := code(root.get("action"))) and actions <= _READING_ACTIONS:
        del root["action"]
    limits = root.keys() - {"id", "type", "period"}
    decision: Decision
    if is_denial(resource) and not limits:
        decision = REFUSED
    elif limits <= {"purpose", "securityLabel"} and _permits_treatment(resource, root):
        decision = AGREED
    else:
        return None
    period = next(iter(parts(root.get("period"))), {})
    try:
        start_ms, end_ms = _start_ms(period.get("start")), _start_ms(period.get("end"))
        chosen_ms = _start_ms(resource.get("dateTime")) or start_ms
    except ValueError, OverflowError:
        return None
    latest_ms = now_ms + CLOCK_SKEW_MS_MAX
    if (start_ms or 0) > latest_ms or (end_ms is not None and end_ms < now_ms + LASTING_MS_MIN):
        return None
    is_dated = chosen_ms is not None and 0 < chosen_ms <= latest_ms
    is_whole_day = is_dated and "T" not in text(resource.get("dateTime") or period.get("start"))
    return StatedChoice(decision, chosen_ms if is_dated else None, text(resource.get("id")), is_whole_day)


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


def _permits_treatment(resource: Mapping[str, Any], root: Mapping[str, Any]) -> bool:
    """Return whether a Consent permits treatment on the general category, and depends on nothing else."""
    purposes = {text(coding.get("code")) for coding in parts(root.get("purpose"))}
    labels = {
        (text(label.get("system")), text(label.get("code"))) for label in parts(root.get("securityLabel"))
    }
    return (
        _folded(root.get("type")) == "permit"
        and not _restricts(resource)
        and purposes == {"TREAT"}
        and labels <= {(RECORD_CLASS, NAMES[GENERAL])}
        and not resource.keys() & {"policy", "implicitRules", "modifierExtension", "extension"}
        and all(check.get("verified") is True for check in parts(resource.get("verification")))
    )


def _start_ms(value: Any) -> int | None:
    """Return a time, or the start of a day in the institution's zone. Raises ValueError."""
    return None if value is None else dates.to_ms(dates.parse(text(value)).start, strict.date_zone())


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
