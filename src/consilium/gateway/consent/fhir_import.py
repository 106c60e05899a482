"""Convert a FHIR R4 Consent to the ledger's representation.

A Consent is converted completely or rejected, because dropping a rule would change what the patient signed. Details
that must stay private (labels, data periods, records, authors) become encrypted conditions. The original is stored
as an encrypted record, which the ledger consent references.

Nested provisions are flattened with depths, and inherit what they do not state. A confidentiality label is an upper
bound in a permit and a lower bound in a denial. Several sensitivity labels are alternatives. An end date means the
end of that day in a given time zone. `Draft.notes` reports each element that was reinterpreted or ignored.

Source: FHIR R4 consent.html, consent-definitions.html; IHE ITI Privacy Consent on FHIR.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, tzinfo
from typing import Any, Final, NamedTuple

from consilium.client.crypto.envelope import reference_tag
from consilium.client.wallet.classes import ClassMap
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.access.consent import (
    ACTORS_PER_CONSENT_MAX,
    DEPTH_MAX,
    PURPOSES_PER_CONSENT_MAX,
    Effect,
    Provision,
    actors_of,
)
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.kernel.conditions import (
    CONFIDENTIALITY,
    NAMES_MAX,
    PROVISIONS_MAX,
    REFERENCES_MAX,
    Condition,
)
from consilium.contracts.kernel.purposes import PURPOSES, covers
from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.consent.normalisation import normalise_consent
from consilium.gateway.consent.terminology import (
    ACT_REASON,
    BASE_RULES,
    CONSENT_ACTION,
    EVERY_CLASS,
    PARTICIPATION,
    POLICY_RULE,
    RECIPIENTS,
    RECORD_CLASS,
    RECORD_LABEL,
    REFERENCE_TAG,
    RESEARCH,
    RESOURCE_TYPES,
    SCOPE,
    TRANSFERABLE,
    ConsentRefused as ConsentRefused,
)
from consilium.ingest.classification.links import plain_reference
from consilium.ingest.classification.table import CODE_OF, Table, network_table
from consilium.ingest.validation.periods import Interval, interval
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.codec import UINT_MAX

DEFAULT_PURPOSES: Final[Mapping[str, tuple[str, ...]]] = {
    "patient-privacy": ("TREAT",),
    RESEARCH: ("HRESCH",),
}
"""The default purposes of a permit, by consent scope. Other scopes do not concern read access."""

_ID: Final = re.compile(r"[0-9a-f]{32}")
_UNDERSTOOD: Final = frozenset(
    {"type", "period", "actor", "action", "securityLabel", "purpose", "class", "dataPeriod", "data"}
    | {"provision", "id", "extension"}
)
_HEAD: Final = frozenset(
    {"resourceType", "id", "meta", "text", "identifier", "status", "scope", "category", "patient", "dateTime"}
    | {
        "performer",
        "organization",
        "sourceReference",
        "sourceAttachment",
        "policy",
        "policyRule",
        "verification",
    }
    | {"provision", "language", "contained", "extension"}
)


@dataclass(frozen=True, slots=True)
class Known:
    """The local context for resolving a Consent's references.

    Attributes:
        parties: Identities and teams by reference, such as `Practitioner/7`.
        patients: Patients and their representatives by reference.
        policies: The URIs of accepted policies that add nothing to the provisions.
        references: The references that each record makes, by its own reference.
        default_purposes: The network's purposes for permits that state none, by scope.
    """

    patient: bytes
    class_map: ClassMap
    parties: Mapping[str, bytes] = field(default_factory=dict)
    patients: Mapping[str, bytes] = field(default_factory=dict)
    policies: frozenset[str] = frozenset()
    references: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    zone: tzinfo = UTC
    default_purposes: Mapping[str, tuple[str, ...]] = field(default_factory=lambda: DEFAULT_PURPOSES)


class Draft(NamedTuple):
    """A Consent in the ledger's representation, ready for `performer` (the patient or a representative) to sign.

    `transferable` lets recipients delegate it once. `notes` describe reinterpretations and must be shown to the
    signer.
    """

    patient: bytes
    performer: bytes
    provisions: tuple[Provision, ...]
    conditions: tuple[Condition, ...]
    notes: tuple[str, ...] = ()
    transferable: bool = False


@dataclass(frozen=True, slots=True)
class _Rule:
    """A provision with its inherited values resolved and its conditions still in plain text."""

    effect: Effect
    period: Interval
    actors: tuple[bytes, ...] | None
    purposes: tuple[str, ...] | None
    sensitivities: tuple[str, ...]
    level: str | None
    types: tuple[str, ...] | None
    data_period: Interval | None
    instances: tuple[str, ...] | None
    authors: tuple[str, ...] | None
    related: tuple[str, ...] | None
    institutions: tuple[str, ...] | None


def read_consent(resource: Mapping[str, Any], known: Known, now_ms: int, table: Table | None = None) -> Draft:
    """Convert a FHIR R4 Consent as of block time `now_ms`. Raises ConsentRefused with the element and the reason."""
    table = table or network_table()
    resource, tidying = normalise_consent(resource, table)
    findings = check_resource(resource)
    faults = findings.faults
    if faults or resource.get("resourceType") != "Consent":
        path, reason = faults[0] if faults else ("resourceType", "is not Consent")
        raise ConsentRefused(path, reason)
    performer = _head(resource, known)
    root = resource.get("provision")
    if root is None:
        raise ConsentRefused(
            "Consent.provision", "is missing: the ledger cannot enforce a policy without provisions"
        )
    stated = _base_rule(resource)
    start = None
    if "dateTime" in resource and "start" not in root.get("period", {}):
        start = interval({"start": resource["dateTime"]}, known.zone).start_ms
    nothing = _Rule(
        stated or "permit", Interval(start, None), None, None, (), None, None, None, None, None, None, None
    )
    if stated is None and "type" not in root:
        raise ConsentRefused("Consent.provision.type", "is missing, and no policyRule says permit or deny")
    reader = _Reader(known, table, _scope(resource, known))
    reader.notes += [*tidying, *(" ".join(remark) for remark in findings.remarks), *_unused(resource)]
    reader.walk(root, nothing, 0, "Consent.provision")
    draft = reader.draft(performer)
    if len(actors_of(list(draft.provisions))) > ACTORS_PER_CONSENT_MAX:
        raise ConsentRefused(
            "Consent.provision", f"names more than {ACTORS_PER_CONSENT_MAX} recipients in all"
        )
    for place, provision in enumerate(draft.provisions):
        if provision.not_after <= now_ms:
            raise ConsentRefused("Consent.provision", f"provision {place} has already expired")
    extensions = [
        one.get("valueBoolean") for one in resource.get("extension", []) if one["url"] == TRANSFERABLE
    ]
    return draft._replace(transferable=extensions == [True])


def _scope(resource: Mapping[str, Any], known: Known) -> str:
    """Return the consent's scope code, which must concern read access."""
    codes = {one.get("code") for one in resource["scope"].get("coding", []) if one.get("system") == SCOPE}
    for code in codes:
        if len(codes) == 1 and code in known.default_purposes:
            return str(code)
    raise ConsentRefused("Consent.scope", "is not patient-privacy: the ledger controls read access only")


def _unused(resource: Mapping[str, Any]) -> list[str]:
    """Return a note for each element that has no effect on the ledger."""
    found = []
    if any(one.get("verified") is False for one in resource.get("verification", [])):
        found.append("Consent.verification marks it as not verified: only the signature on the ledger counts")
    if any(one.get("url") != TRANSFERABLE for one in resource.get("extension", [])):
        found.append("Consent.extension is not supported and was ignored")
    return found


def _head(resource: Mapping[str, Any], known: Known) -> bytes:
    """Validate everything except the provisions, and return the performer's identity."""
    _only(resource, _HEAD, "Consent")
    if resource["status"] != "active":
        raise ConsentRefused(
            "Consent.status", f"is {resource['status']}: only an active consent can be granted"
        )
    _scope(resource, known)
    patient = resource.get("patient", {}).get("reference")
    if known.patients.get(patient) != known.patient:
        raise ConsentRefused("Consent.patient", f"{patient} is not the patient")
    for index, policy in enumerate(resource.get("policy", [])):
        uri = policy.get("uri")
        if uri not in known.policies:
            raise ConsentRefused(f"Consent.policy[{index}]", f"the policy {uri} is not known here")
    performers = [one.get("reference") for one in resource.get("performer", [])] or [patient]
    if len(performers) != 1 or performers[0] not in known.patients:
        named = ", ".join(str(one) for one in performers)
        raise ConsentRefused(
            "Consent.performer", f"{named} is not a single person who can sign on the ledger"
        )
    return known.patients[performers[0]]


def _base_rule(resource: Mapping[str, Any]) -> Effect | None:
    rule = resource.get("policyRule")
    if rule is None:
        return None
    for coding in rule.get("coding", []):
        if coding.get("system") == POLICY_RULE and coding.get("code") in BASE_RULES:
            return BASE_RULES[coding["code"]]
    raise ConsentRefused("Consent.policyRule", "is neither OPTIN nor OPTOUT")


def _only(value: Mapping[str, Any], understood: frozenset[str], path: str) -> None:
    for name in value:
        if name.removeprefix("_") not in understood:
            raise ConsentRefused(f"{path}.{name}", "is not supported, and might change what is permitted")
    if "modifierExtension" in value:
        raise ConsentRefused(
            f"{path}.modifierExtension", "changes the meaning in a way that is not supported"
        )


class _Reader:
    def __init__(self, known: Known, table: Table, scope: str) -> None:
        self.notes: list[str] = []
        self._scope = scope
        self._known = known
        self._table = table
        self._rules: list[tuple[int, _Rule]] = []

    def walk(self, value: Mapping[str, Any], parent: _Rule, depth: int, path: str) -> None:
        """Read a provision and those below it, parents first."""
        if depth > DEPTH_MAX:
            raise ConsentRefused(path, f"is nested deeper than {DEPTH_MAX}")
        if len(self._rules) == PROVISIONS_MAX:
            raise ConsentRefused(path, f"is one of more than {PROVISIONS_MAX} provisions")
        rule = self._rule(value, parent, path)
        self._rules.append((depth, rule))
        for index, below in enumerate(value.get("provision", [])):
            self.walk(below, rule, depth + 1, f"{path}.provision[{index}]")

    def draft(self, performer: bytes) -> Draft:
        """Build the draft, with provisions sorted by depth."""
        provisions: list[Provision] = []
        conditions: list[Condition] = []
        for depth, rule in sorted(self._rules, key=lambda one: one[0]):
            compartments = self._compartments(rule)
            condition = self._condition(rule, len(provisions))
            if condition is not None:
                conditions.append(condition)
            period = rule.period
            provisions.append(
                Provision(
                    depth=depth,
                    effect=rule.effect,
                    actors=None if rule.actors is None else list(rule.actors),
                    purposes=None if rule.purposes is None else list(rule.purposes),
                    compartments=compartments,
                    not_before=max(0, period.start_ms or 0),
                    not_after=UINT_MAX if period.end_ms is None else max(0, period.end_ms),
                    conditional=condition is not None,
                )
            )
        return Draft(self._known.patient, performer, tuple(provisions), tuple(conditions), tuple(self.notes))

    # --- one provision ---

    def _rule(self, value: Mapping[str, Any], parent: _Rule, path: str) -> _Rule:
        _only(value, _UNDERSTOOD, path)
        effect: Effect = value.get("type", parent.effect)
        self._actions(value, path)
        sensitivities, level = self._labels(value, parent, path)
        purposes = self._purposes(value, parent, path)
        if effect == "permit":
            purposes = self._permitted(purposes, path)
        if "extension" in value:
            self.notes.append(f"{path}.extension is not supported and was ignored")
        data = self._data(value, path, effect)
        return _Rule(
            effect=effect,
            period=_within(self._period(value, "period", path), parent.period, path),
            actors=self._actors(value, parent, path),
            purposes=purposes,
            sensitivities=sensitivities,
            level=level,
            types=self._types(value, parent, path),
            data_period=self._period(value, "dataPeriod", path) or parent.data_period,
            instances=data["instance"] if data is not None else parent.instances,
            authors=data["authoredby"] if data is not None else parent.authors,
            related=data["related"] if data is not None else parent.related,
            institutions=data["institution"] if data is not None else parent.institutions,
        )

    def _period(self, value: Mapping[str, Any], name: str, path: str) -> Interval | None:
        if name not in value:
            return None
        try:
            return interval(value[name], self._known.zone)
        except ValueError as error:
            raise ConsentRefused(f"{path}.{name}", str(error)) from None

    def _actors(self, value: Mapping[str, Any], parent: _Rule, path: str) -> tuple[bytes, ...] | None:
        if "actor" not in value:
            return parent.actors
        found = []
        for index, actor in enumerate(value["actor"]):
            place = f"{path}.actor[{index}]"
            roles = [(c.get("system"), c.get("code")) for c in actor["role"].get("coding", [])]
            if not any((PARTICIPATION, role) in roles for role in RECIPIENTS):
                raise ConsentRefused(f"{place}.role", "is not an information recipient (IRCP or PRCP)")
            reference = actor["reference"].get("reference")
            if reference not in self._known.parties:
                raise ConsentRefused(f"{place}.reference", f"{reference} is not on the ledger")
            found.append(self._known.parties[reference])
        return tuple(dict.fromkeys(found))

    def _actions(self, value: Mapping[str, Any], path: str) -> None:
        """Reject actions that do not include `access`, so that a rule about writing is never applied to reading."""
        for index, action in enumerate(value.get("action", [])):
            codes = [c.get("code") for c in action.get("coding", []) if c.get("system") == CONSENT_ACTION]
            if "access" not in codes:
                raise ConsentRefused(
                    f"{path}.action[{index}]", "is not access, the only action that the ledger controls"
                )

    def _purposes(self, value: Mapping[str, Any], parent: _Rule, path: str) -> tuple[str, ...] | None:
        if "purpose" not in value:
            return parent.purposes
        found = []
        for index, coding in enumerate(value["purpose"]):
            code = coding.get("code")
            if coding.get("system") != ACT_REASON or code not in PURPOSES:
                named = f"{coding.get('system')}|{code}"
                raise ConsentRefused(f"{path}.purpose[{index}]", f"{named} is not a known purpose of use")
            found.append(code)
        return _bounded(found, PURPOSES_PER_CONSENT_MAX, f"{path}.purpose")

    def _permitted(self, purposes: tuple[str, ...] | None, path: str) -> tuple[str, ...]:
        """Return a permit's purposes, using the network's default for the scope if it states none."""
        if purposes is None:
            purposes = self._known.default_purposes[self._scope]
            if not purposes:
                raise ConsentRefused(
                    f"{path}.purpose", "a permit must state a purpose, because the network has no default"
                )
            told = ", ".join(purposes)
            self.notes.append(
                f"{path} permits without a purpose: it applies to {told}, the default for {self._scope}"
            )
        if self._scope == RESEARCH:
            if not all(covers("HRESCH", one) for one in purposes):
                raise ConsentRefused(
                    "Consent.scope", f"is research, but {path} permits {', '.join(purposes)}"
                )
            told = "Consent.scope is research: the ledger controls read access, not participation in a study"
            if told not in self.notes:
                self.notes.append(told)
        return purposes

    def _labels(
        self, value: Mapping[str, Any], parent: _Rule, path: str
    ) -> tuple[tuple[str, ...], str | None]:
        """Return a provision's sensitivity labels and confidentiality level.

        Stating either replaces both of the parent's.
        """
        if "securityLabel" not in value:
            return parent.sensitivities, parent.level
        sensitivities: list[str] = []
        levels: list[str] = []
        for index, label in enumerate(value["securityLabel"]):
            system, code = label.get("system"), label.get("code")
            if system == self._table.confidentiality_system and code in CONFIDENTIALITY:
                levels.append(code)
            elif system == self._table.sensitivity_system and code in self._table.whole_class:
                sensitivities.append(code)
            elif system == RECORD_CLASS and (code in CODE_OF or code == EVERY_CLASS):
                sensitivities.append(f"{RECORD_CLASS}|{code}")
            elif system == RECORD_LABEL and self._table.classes_of_label(code or ""):
                sensitivities.append(f"{RECORD_LABEL}|{code}")
            elif system == self._table.sensitivity_system and self._table.classes_of_label(code or ""):
                raise ConsentRefused(
                    f"{path}.securityLabel[{index}]", f"{code} covers only part of a sensitivity category"
                )
            else:
                raise ConsentRefused(
                    f"{path}.securityLabel[{index}]", f"{system}|{code} is not a known security label"
                )
        permit = value.get("type", parent.effect) == "permit"
        chosen = (max if permit else min)(levels, key=CONFIDENTIALITY.index) if levels else None
        return tuple(sensitivities), chosen

    def _types(self, value: Mapping[str, Any], parent: _Rule, path: str) -> tuple[str, ...] | None:
        if "class" not in value:
            return parent.types
        for index, coding in enumerate(value["class"]):
            if coding.get("system") != RESOURCE_TYPES or "code" not in coding:
                raise ConsentRefused(f"{path}.class[{index}]", "is not a resource type")
            if coding["code"] not in resource_types():
                raise ConsentRefused(
                    f"{path}.class[{index}]", f"{coding['code'][:64]} is not a FHIR R4 resource type"
                )
        return _bounded([coding["code"] for coding in value["class"]], NAMES_MAX, f"{path}.class")

    def _data(
        self, value: Mapping[str, Any], path: str, effect: Effect
    ) -> dict[str, tuple[str, ...] | None] | None:
        """Return the records that `provision.data` selects, by meaning.

        *instance* is one record, *related* adds what it references, and *dependents* adds what references it.
        Authors often write *related* for *dependents*, so a denial covers both.
        """
        if "data" not in value:
            return None
        found: dict[str, list[str]] = {"instance": [], "authoredby": [], "related": [], "institution": []}
        for index, item in enumerate(value["data"]):
            meaning, reference = item["meaning"], _named(item["reference"])
            if reference is None or reference.startswith("#"):
                raise ConsentRefused(f"{path}.data[{index}]", "has no literal reference")
            if meaning == "authoredby" and reference.startswith(f"{IDENTITY_SYSTEM}:"):
                meaning = "institution"
            if meaning == "related" and reference not in self._known.references:
                raise ConsentRefused(
                    f"{path}.data[{index}]", f"the resources that {reference} refers to are not known here"
                )
            names = [reference]
            if effect == "deny" and plain_reference(reference) != reference:
                # Record headers may include or omit the server, and a denial must match both forms.
                names.append(plain_reference(reference))
            if meaning == "related":
                place = "instance" if effect == "permit" else "related"
                found[place] += [*names, *self._known.references[reference]]
            else:
                found["related" if meaning == "dependents" else meaning] += names
        if len([meaning for meaning in found if found[meaning]]) > 1:
            raise ConsentRefused(
                f"{path}.data", "mixes several meanings, and FHIR does not define how they combine"
            )
        return {
            meaning: _bounded(found[meaning], REFERENCES_MAX, f"{path}.data") or None for meaning in found
        }

    # --- onto the ledger ---

    def _compartments(self, rule: _Rule) -> list[bytes] | None:
        """Map a rule's sensitivity labels to compartments.

        A permit up to normal confidentiality maps to the general one.
        """
        class_map = self._known.class_map
        if f"{RECORD_CLASS}|{EVERY_CLASS}" in rule.sensitivities:
            return None
        if any(not one.startswith(RECORD_LABEL) for one in rule.sensitivities):
            codes = sorted({code for one in rule.sensitivities for code in self._classes(one)})
            return sorted(class_map.compartment(code) for code in codes)
        if rule.effect == "permit" and rule.level is not None and rule.level not in ("R", "V"):
            return [class_map.compartment(GENERAL)]
        return None

    def _classes(self, label: str) -> frozenset[int]:
        system, _, name = label.rpartition("|")
        if system == RECORD_LABEL:
            return frozenset()
        return frozenset((CODE_OF[name],)) if system == RECORD_CLASS else self._table.classes_of_label(label)

    def _condition(self, rule: _Rule, place: int) -> Condition | None:
        level = None if rule.level is None else CONFIDENTIALITY.index(rule.level)
        highest = len(CONFIDENTIALITY) - 1
        permit = rule.effect == "permit"
        data = rule.data_period
        labels = [one.rpartition("|")[2] for one in rule.sensitivities if one.startswith(RECORD_LABEL)]
        found = Condition(
            provision=place,
            resource_types=None if rule.types is None else list(rule.types),
            instances=_tags(rule.instances),
            authors=_tags(rule.authors),
            institutions=_tags(rule.institutions),
            related=_tags(rule.related),
            labels=labels or None,
            level_min=level if not permit and level != 0 else None,
            level_max=level if permit and level != highest else None,
            period_start_ms=None if data is None else data.start_ms,
            period_end_ms=None if data is None else data.end_ms,
        )
        return None if found == Condition(provision=place) else found


def _within(own: Interval | None, parent: Interval, path: str) -> Interval:
    """Intersect a nested provision's period with its parent's."""
    if own is None:
        return parent
    starts = [one for one in (own.start_ms, parent.start_ms) if one is not None]
    ends = [one for one in (own.end_ms, parent.end_ms) if one is not None]
    found = Interval(max(starts) if starts else None, min(ends) if ends else None)
    if found.start_ms is not None and found.end_ms is not None and found.start_ms >= found.end_ms:
        raise ConsentRefused(f"{path}.period", "is outside the period of the parent provision")
    return found


def _bounded(found: Sequence[str], count_max: int, path: str) -> tuple[str, ...]:
    """Remove duplicates and check the limit here, where the error can name the element."""
    once = tuple(dict.fromkeys(found))
    if len(once) > count_max:
        raise ConsentRefused(path, f"has {len(once)} items; the ledger's limit is {count_max}")
    return once


def _named(reference: Mapping[str, Any]) -> str | None:
    """Return a literal reference, or a hashed reference or institution id as `fhir_export` writes them."""
    literal = reference.get("reference")
    if isinstance(literal, str):
        return literal
    identifier = reference.get("identifier", {})
    system, value = identifier.get("system"), identifier.get("value", "")
    return (
        f"{system}:{value}" if system in (REFERENCE_TAG, IDENTITY_SYSTEM) and _ID.fullmatch(value) else None
    )


def _tags(references: Sequence[str] | None) -> list[bytes] | None:
    return None if references is None else [_tag(one) for one in references]


def _tag(reference: str) -> bytes:
    system, _, digits = reference.rpartition(":")
    return bytes.fromhex(digits) if system in (REFERENCE_TAG, IDENTITY_SYSTEM) else reference_tag(reference)
