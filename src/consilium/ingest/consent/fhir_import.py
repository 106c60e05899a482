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
from consilium.client.wallet.classes import CLASS_MAP_VERSION, ClassEntry, ClassMap
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.access.consent import (
    ACTORS_PER_CONSENT_MAX,
    DEPTH_MAX,
    PURPOSES_PER_CONSENT_MAX,
    Effect,
    Provision,
    actors_of,
)
from consilium.contracts.kernel.classes import CLASSES, GENERAL
from consilium.contracts.kernel.conditions import (
    CONFIDENTIALITY,
    NAMES_MAX,
    PROVISIONS_MAX,
    REFERENCES_MAX,
    Condition,
)
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.purposes import PURPOSES, covers
from consilium.formats.fhir.definitions import resource_types
from consilium.ingest.classification.links import plain_reference
from consilium.ingest.classification.table import CODE_OF, Table, network_table
from consilium.ingest.consent.normalisation import normalise_consent
from consilium.ingest.consent.terminology import (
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
from consilium.ingest.validation.periods import Interval, interval
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.codec import UINT_MAX

DEFAULT_PURPOSES: Final[Mapping[str, tuple[str, ...]]] = {
    "patient-privacy": ("TREAT",),
    RESEARCH: ("HRESCH",),
}
"""The default purposes of a permit, by consent scope. Other scopes do not concern read access."""

_ID: Final = re.compile(r"[0-9a-f]{32}")
_PROVISION_ELEMENTS: Final = frozenset(
    {"type", "period", "actor", "action", "securityLabel", "purpose", "class", "dataPeriod", "data"}
    | {"provision", "id", "extension"}
)
_CONSENT_ELEMENTS: Final = frozenset(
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
    resource, normalisation_notes = normalise_consent(resource, table)
    findings = check_resource(resource)
    faults = findings.faults
    if faults or resource.get("resourceType") != "Consent":
        path, reason = faults[0] if faults else ("resourceType", "is not Consent")
        raise ConsentRefused(path, reason)
    performer = _validate_consent(resource, known)
    root = resource.get("provision")
    if root is None:
        raise ConsentRefused(
            "Consent.provision", "is missing: the ledger cannot enforce a policy without provisions"
        )
    base_effect = _base_rule(resource)
    start_ms = None
    if "dateTime" in resource and "start" not in root.get("period", {}):
        start_ms = interval({"start": resource["dateTime"]}, known.zone).start_ms
    default_rule = _Rule(
        base_effect or "permit",
        Interval(start_ms, None),
        None,
        None,
        (),
        None,
        None,
        None,
        None,
        None,
        None,
        None,
    )
    if base_effect is None and "type" not in root:
        raise ConsentRefused("Consent.provision.type", "is missing, and no policyRule says permit or deny")
    reader = _Reader(known, table, _scope(resource, known))
    reader.notes += [
        *normalisation_notes,
        *(" ".join(remark) for remark in findings.remarks),
        *_ignored_element_notes(resource),
    ]
    reader.walk(root, default_rule, 0, "Consent.provision")
    draft = reader.draft(performer)
    if len(actors_of(list(draft.provisions))) > ACTORS_PER_CONSENT_MAX:
        raise ConsentRefused(
            "Consent.provision", f"names more than {ACTORS_PER_CONSENT_MAX} recipients in all"
        )
    for index, provision in enumerate(draft.provisions):
        if provision.not_after <= now_ms:
            raise ConsentRefused("Consent.provision", f"provision {index} has already expired")
    extensions = [
        extension.get("valueBoolean")
        for extension in resource.get("extension", [])
        if extension["url"] == TRANSFERABLE
    ]
    return draft._replace(transferable=extensions == [True])


def placeholder_class_map(chain_id: bytes, patient: bytes) -> ClassMap:
    """Return a category map with which a Consent can be validated without the patient's wallet."""
    entries = tuple(ClassEntry(code.to_bytes(ID_BYTES, "big"), code, bytes(32)) for code in CLASSES)
    return ClassMap(CLASS_MAP_VERSION, chain_id, patient, entries)


def _scope(resource: Mapping[str, Any], context: Known) -> str:
    """Return the consent's scope code, which must concern read access."""
    codes = {
        coding.get("code") for coding in resource["scope"].get("coding", []) if coding.get("system") == SCOPE
    }
    for code in codes:
        if len(codes) == 1 and code in context.default_purposes:
            return str(code)
    raise ConsentRefused("Consent.scope", "is not patient-privacy: the ledger controls read access only")


def _ignored_element_notes(resource: Mapping[str, Any]) -> list[str]:
    """Return a note for each element that has no effect on the ledger."""
    notes = []
    if any(verification.get("verified") is False for verification in resource.get("verification", [])):
        notes.append("Consent.verification marks it as not verified: only the signature on the ledger counts")
    if any(extension.get("url") != TRANSFERABLE for extension in resource.get("extension", [])):
        notes.append("Consent.extension is not supported and was ignored")
    return notes


def _validate_consent(resource: Mapping[str, Any], context: Known) -> bytes:
    """Validate everything except the provisions, and return the performer's identity."""
    _require_supported(resource, _CONSENT_ELEMENTS, "Consent")
    if resource["status"] != "active":
        raise ConsentRefused(
            "Consent.status", f"is {resource['status']}: only an active consent can be granted"
        )
    _scope(resource, context)
    patient = resource.get("patient", {}).get("reference")
    if context.patients.get(patient) != context.patient:
        raise ConsentRefused("Consent.patient", f"{patient} is not the patient")
    for index, policy in enumerate(resource.get("policy", [])):
        uri = policy.get("uri")
        if uri not in context.policies:
            raise ConsentRefused(f"Consent.policy[{index}]", f"the policy {uri} is not known here")
    performers = [performer.get("reference") for performer in resource.get("performer", [])] or [patient]
    if len(performers) != 1 or performers[0] not in context.patients:
        performer_list = ", ".join(str(performer) for performer in performers)
        raise ConsentRefused(
            "Consent.performer", f"{performer_list} is not a single person who can sign on the ledger"
        )
    return context.patients[performers[0]]


def _base_rule(resource: Mapping[str, Any]) -> Effect | None:
    rule = resource.get("policyRule")
    if rule is None:
        return None
    for coding in rule.get("coding", []):
        if coding.get("system") == POLICY_RULE and coding.get("code") in BASE_RULES:
            return BASE_RULES[coding["code"]]
    raise ConsentRefused("Consent.policyRule", "is neither OPTIN nor OPTOUT")


def _require_supported(element: Mapping[str, Any], supported_names: frozenset[str], path: str) -> None:
    for name in element:
        if name.removeprefix("_") not in supported_names:
            raise ConsentRefused(f"{path}.{name}", "is not supported, and might change what is permitted")
    if "modifierExtension" in element:
        raise ConsentRefused(
            f"{path}.modifierExtension", "changes the meaning in a way that is not supported"
        )


class _Reader:
    def __init__(self, context: Known, table: Table, scope: str) -> None:
        self.notes: list[str] = []
        self._scope = scope
        self._context = context
        self._table = table
        self._rules: list[tuple[int, _Rule]] = []

    def walk(self, provision: Mapping[str, Any], parent: _Rule, depth: int, path: str) -> None:
        """Read a provision and those below it, parents first."""
        if depth > DEPTH_MAX:
            raise ConsentRefused(path, f"is nested deeper than {DEPTH_MAX}")
        if len(self._rules) == PROVISIONS_MAX:
            raise ConsentRefused(path, f"is one of more than {PROVISIONS_MAX} provisions")
        rule = self._rule(provision, parent, path)
        self._rules.append((depth, rule))
        for index, child in enumerate(provision.get("provision", [])):
            self.walk(child, rule, depth + 1, f"{path}.provision[{index}]")

    def draft(self, performer: bytes) -> Draft:
        """Build the draft, with provisions sorted by depth."""
        provisions: list[Provision] = []
        conditions: list[Condition] = []
        for depth, rule in sorted(self._rules, key=lambda depth_and_rule: depth_and_rule[0]):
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
        return Draft(
            self._context.patient, performer, tuple(provisions), tuple(conditions), tuple(self.notes)
        )

    # --- one provision ---

    def _rule(self, provision: Mapping[str, Any], parent: _Rule, path: str) -> _Rule:
        _require_supported(provision, _PROVISION_ELEMENTS, path)
        effect: Effect = provision.get("type", parent.effect)
        self._check_actions(provision, path)
        sensitivities, level = self._labels(provision, parent, path)
        purposes = self._purposes(provision, parent, path)
        if effect == "permit":
            purposes = self._permit_purposes(purposes, path)
        if "extension" in provision:
            self.notes.append(f"{path}.extension is not supported and was ignored")
        data_references = self._data_references(provision, path, effect)
        return _Rule(
            effect=effect,
            period=_within(self._period(provision, "period", path), parent.period, path),
            actors=self._actors(provision, parent, path),
            purposes=purposes,
            sensitivities=sensitivities,
            level=level,
            types=self._types(provision, parent, path),
            data_period=self._period(provision, "dataPeriod", path) or parent.data_period,
            instances=data_references["instance"] if data_references is not None else parent.instances,
            authors=data_references["authoredby"] if data_references is not None else parent.authors,
            related=data_references["related"] if data_references is not None else parent.related,
            institutions=data_references["institution"]
            if data_references is not None
            else parent.institutions,
        )

    def _period(self, provision: Mapping[str, Any], element_name: str, path: str) -> Interval | None:
        if element_name not in provision:
            return None
        try:
            return interval(provision[element_name], self._context.zone)
        except ValueError as error:
            raise ConsentRefused(f"{path}.{element_name}", str(error)) from None

    def _actors(self, provision: Mapping[str, Any], parent: _Rule, path: str) -> tuple[bytes, ...] | None:
        if "actor" not in provision:
            return parent.actors
        actors = []
        for index, actor in enumerate(provision["actor"]):
            actor_path = f"{path}.actor[{index}]"
            roles = [(coding.get("system"), coding.get("code")) for coding in actor["role"].get("coding", [])]
            if not any((PARTICIPATION, role) in roles for role in RECIPIENTS):
                raise ConsentRefused(f"{actor_path}.role", "is not an information recipient (IRCP or PRCP)")
            reference = actor["reference"].get("reference")
            if reference not in self._context.parties:
                raise ConsentRefused(f"{actor_path}.reference", f"{reference} is not on the ledger")
            actors.append(self._context.parties[reference])
        return tuple(dict.fromkeys(actors))

    def _check_actions(self, provision: Mapping[str, Any], path: str) -> None:
        """Reject actions that do not include `access`, so that a rule about writing is never applied to reading."""
        for index, action in enumerate(provision.get("action", [])):
            codes = [
                coding.get("code")
                for coding in action.get("coding", [])
                if coding.get("system") == CONSENT_ACTION
            ]
            if "access" not in codes:
                raise ConsentRefused(
                    f"{path}.action[{index}]", "is not access, the only action that the ledger controls"
                )

    def _purposes(self, provision: Mapping[str, Any], parent: _Rule, path: str) -> tuple[str, ...] | None:
        if "purpose" not in provision:
            return parent.purposes
        purposes = []
        for index, coding in enumerate(provision["purpose"]):
            code = coding.get("code")
            if coding.get("system") != ACT_REASON or code not in PURPOSES:
                purpose_token = f"{coding.get('system')}|{code}"
                raise ConsentRefused(
                    f"{path}.purpose[{index}]", f"{purpose_token} is not a known purpose of use"
                )
            purposes.append(code)
        return _unique_within_limit(purposes, PURPOSES_PER_CONSENT_MAX, f"{path}.purpose")

    def _permit_purposes(self, purposes: tuple[str, ...] | None, path: str) -> tuple[str, ...]:
        """Return a permit's purposes, using the network's default for the scope if it states none."""
        if purposes is None:
            purposes = self._context.default_purposes[self._scope]
            if not purposes:
                raise ConsentRefused(
                    f"{path}.purpose", "a permit must state a purpose, because the network has no default"
                )
            note_text = ", ".join(purposes)
            self.notes.append(
                f"{path} permits without a purpose: it applies to {note_text}, the default for {self._scope}"
            )
        if self._scope == RESEARCH:
            if not all(covers("HRESCH", purpose) for purpose in purposes):
                raise ConsentRefused(
                    "Consent.scope", f"is research, but {path} permits {', '.join(purposes)}"
                )
            note_text = (
                "Consent.scope is research: the ledger controls read access, not participation in a study"
            )
            if note_text not in self.notes:
                self.notes.append(note_text)
        return purposes

    def _labels(
        self, provision: Mapping[str, Any], parent: _Rule, path: str
    ) -> tuple[tuple[str, ...], str | None]:
        """Return a provision's sensitivity labels and confidentiality level.

        Stating either replaces both of the parent's.
        """
        if "securityLabel" not in provision:
            return parent.sensitivities, parent.level
        sensitivities: list[str] = []
        levels: list[str] = []
        for index, label in enumerate(provision["securityLabel"]):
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
        is_permit = provision.get("type", parent.effect) == "permit"
        level = (max if is_permit else min)(levels, key=CONFIDENTIALITY.index) if levels else None
        return tuple(sensitivities), level

    def _types(self, provision: Mapping[str, Any], parent: _Rule, path: str) -> tuple[str, ...] | None:
        if "class" not in provision:
            return parent.types
        for index, coding in enumerate(provision["class"]):
            if coding.get("system") != RESOURCE_TYPES or "code" not in coding:
                raise ConsentRefused(f"{path}.class[{index}]", "is not a resource type")
            if coding["code"] not in resource_types():
                raise ConsentRefused(
                    f"{path}.class[{index}]", f"{coding['code'][:64]} is not a FHIR R4 resource type"
                )
        return _unique_within_limit(
            [coding["code"] for coding in provision["class"]], NAMES_MAX, f"{path}.class"
        )

    def _data_references(
        self, provision: Mapping[str, Any], path: str, effect: Effect
    ) -> dict[str, tuple[str, ...] | None] | None:
        """Return the records that `provision.data` selects, by meaning.

        *instance* is one record, *related* adds what it references, and *dependents* adds what references it.
        Authors often write *related* for *dependents*, so a denial covers both.
        """
        if "data" not in provision:
            return None
        references_by_meaning: dict[str, list[str]] = {
            "instance": [],
            "authoredby": [],
            "related": [],
            "institution": [],
        }
        for index, data_element in enumerate(provision["data"]):
            meaning, reference = data_element["meaning"], _reference_text(data_element["reference"])
            if reference is None or reference.startswith("#"):
                raise ConsentRefused(f"{path}.data[{index}]", "has no literal reference")
            if meaning == "authoredby" and reference.startswith(f"{IDENTITY_SYSTEM}:"):
                meaning = "institution"
            if meaning == "related" and reference not in self._context.references:
                raise ConsentRefused(
                    f"{path}.data[{index}]", f"the resources that {reference} refers to are not known here"
                )
            names = [reference]
            if effect == "deny" and plain_reference(reference) != reference:
                # Record headers may include or omit the server, and a denial must match both forms.
                names.append(plain_reference(reference))
            if meaning == "related":
                target_meaning = "instance" if effect == "permit" else "related"
                references_by_meaning[target_meaning] += [*names, *self._context.references[reference]]
            else:
                references_by_meaning["related" if meaning == "dependents" else meaning] += names
        if len([meaning for meaning in references_by_meaning if references_by_meaning[meaning]]) > 1:
            raise ConsentRefused(
                f"{path}.data", "mixes several meanings, and FHIR does not define how they combine"
            )
        return {
            meaning: _unique_within_limit(references_by_meaning[meaning], REFERENCES_MAX, f"{path}.data")
            or None
            for meaning in references_by_meaning
        }

    # --- onto the ledger ---

    def _compartments(self, rule: _Rule) -> list[bytes] | None:
        """Map a rule's sensitivity labels to compartments.

        A permit whose confidentiality level is at most normal maps to the general (non-sensitive) compartment.
        """
        class_map = self._context.class_map
        if f"{RECORD_CLASS}|{EVERY_CLASS}" in rule.sensitivities:
            return None
        if any(not label.startswith(RECORD_LABEL) for label in rule.sensitivities):
            codes = sorted({code for label in rule.sensitivities for code in self._classes(label)})
            return sorted(class_map.compartment(code) for code in codes)
        if rule.effect == "permit" and rule.level is not None and rule.level not in ("R", "V"):
            return [class_map.compartment(GENERAL)]
        return None

    def _classes(self, label: str) -> frozenset[int]:
        system, _, name = label.rpartition("|")
        if system == RECORD_LABEL:
            return frozenset()
        return frozenset((CODE_OF[name],)) if system == RECORD_CLASS else self._table.classes_of_label(label)

    def _condition(self, rule: _Rule, provision_index: int) -> Condition | None:
        level = None if rule.level is None else CONFIDENTIALITY.index(rule.level)
        highest_level = len(CONFIDENTIALITY) - 1
        is_permit = rule.effect == "permit"
        data_period = rule.data_period
        labels = [label.rpartition("|")[2] for label in rule.sensitivities if label.startswith(RECORD_LABEL)]
        condition = Condition(
            provision=provision_index,
            resource_types=None if rule.types is None else list(rule.types),
            instances=_tags(rule.instances),
            authors=_tags(rule.authors),
            institutions=_tags(rule.institutions),
            related=_tags(rule.related),
            labels=labels or None,
            level_min=level if not is_permit and level != 0 else None,
            level_max=level if is_permit and level != highest_level else None,
            period_start_ms=None if data_period is None else data_period.start_ms,
            period_end_ms=None if data_period is None else data_period.end_ms,
        )
        return None if condition == Condition(provision=provision_index) else condition


def _within(period: Interval | None, parent: Interval, path: str) -> Interval:
    """Intersect a nested provision's period with its parent's."""
    if period is None:
        return parent
    starts = [time_ms for time_ms in (period.start_ms, parent.start_ms) if time_ms is not None]
    ends = [time_ms for time_ms in (period.end_ms, parent.end_ms) if time_ms is not None]
    intersection = Interval(max(starts) if starts else None, min(ends) if ends else None)
    if (
        intersection.start_ms is not None
        and intersection.end_ms is not None
        and intersection.start_ms >= intersection.end_ms
    ):
        raise ConsentRefused(f"{path}.period", "is outside the period of the parent provision")
    return intersection


def _unique_within_limit(values: Sequence[str], count_max: int, path: str) -> tuple[str, ...]:
    """Remove duplicates and check the limit here, where the error can name the element."""
    unique_values = tuple(dict.fromkeys(values))
    if len(unique_values) > count_max:
        raise ConsentRefused(path, f"has {len(unique_values)} items; the ledger's limit is {count_max}")
    return unique_values


def _reference_text(reference: Mapping[str, Any]) -> str | None:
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
    return None if references is None else [_tag(reference) for reference in references]


def _tag(reference: str) -> bytes:
    system, _, digits = reference.rpartition(":")
    return bytes.fromhex(digits) if system in (REFERENCE_TAG, IDENTITY_SYSTEM) else reference_tag(reference)
