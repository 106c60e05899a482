"""Read the members of a FHIR Group or List, and match patients against them.

A member is a reference to a Patient on the same server, or an identifier (FHIR R4, references.html).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urljoin, urlsplit

import structlog

from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.versions import PATIENT, Version
from consilium.ingest.readers import reference_names
from consilium.ingest.validation.patient_identifiers import normalise_number, normalise_system
from consilium.ledger.errors import Refused

_REMOVED_FLAGS: Final = ("deleted", "inactive")
_UNKNOWN_FORMS: Final = ("modifierExtension", "implicitRules", "link", "_member", "_entry")
_log: Final = structlog.get_logger("gateway")

Term = tuple[str, ...]
"""A way to name a patient. Only keyed hashes of terms are stored."""
DESCRIBED: Final[Term] = ("described",)
"""The term of every patient whose Patient resource is known, and whose identifiers can therefore be compared."""


@dataclass(frozen=True, slots=True)
class Members:
    """The patients on a list, as `Patient/id` and as normalised (system, value) pairs. A missing system is empty."""

    references: frozenset[str] = frozenset()
    identifiers: frozenset[tuple[str, str]] = frozenset()

    def __bool__(self) -> bool:
        """Return whether the list has a member."""
        return bool(self.references or self.identifiers)

    def __or__(self, other: Members) -> Members:
        """Return the members of both lists."""
        return Members(self.references | other.references, self.identifiers | other.identifiers)

    def includes(self, patient: Version) -> bool:
        """Return whether a Patient is certainly a member."""
        qualified_identifiers = {pair for pair in _identifiers(patient.value) if pair[0]}
        return patient.name in self.references or not self.identifiers.isdisjoint(qualified_identifiers)

    def terms(self, *, is_opt_out: bool) -> set[Term]:
        """Return the terms of which each member has one, as in `may_include` for an opt-out, and else `includes`."""
        terms: set[Term] = {("patient", reference) for reference in self.references}
        terms |= {("identifier", system, value) for system, value in self.identifiers if system}
        if is_opt_out:
            terms |= {("link", reference) for reference in self.references}
            terms |= {
                ("identifier", "", value) if system else ("value", value)
                for system, value in self.identifiers
            }
        return terms

    def may_include(self, patient: Version) -> bool:
        """Return whether a Patient may be a member.

        An identifier without a system matches the same value in any system, and a link to a member counts, so that an
        opt-out survives a merge.
        """
        if self.includes(patient) or not self.references.isdisjoint(patient.links):
            return True
        return any(
            ("", value) in self.identifiers
            if system
            else any(value == member_value for _, member_value in self.identifiers)
            for system, value in _identifiers(patient.value)
        )


def read_members(
    resource: Mapping[str, Any], list_reference: str, source: Source, *, is_opt_out: bool
) -> Members:
    """Return the current members of the Group or List `list_reference`.

    If the list selects the patients to import, a member that cannot be interpreted is logged and not imported.

    Raises:
        Refused: `following.bad_list` if an opt-out list is incomplete or has a member that cannot be interpreted.
    """

    def report(problem: str) -> None:
        if is_opt_out:
            raise Refused("following.bad_list", f"{list_reference}: {problem}")
        _log.warning("following.bad_list", list=list_reference, problem=problem)

    field, reference_field = (
        ("member", "entity") if resource["resourceType"] == "Group" else ("entry", "item")
    )
    entries = resource.get(field, [])
    if not isinstance(entries, list):
        report(f"`{field}` is not an array")
        return Members()
    if problem := _incompleteness(resource, len(entries)):
        report(problem)
    references: set[str] = set()
    identifiers: set[tuple[str, str]] = set()
    for index, entry in enumerate(entries):
        if isinstance(entry, dict) and entry.get("modifierExtension"):
            report(f"{field}[{index}] has a modifier extension")
            continue
        if isinstance(entry, dict) and any(entry.get(flag) is True for flag in _REMOVED_FLAGS):
            continue
        member = _member(entry.get(reference_field) if isinstance(entry, dict) else None, resource, source)
        if not member:
            # The message is logged, so it gives the position and not the content, which may identify a patient.
            report(f"{field}[{index}] is neither a reference to a Patient on this server nor an identifier")
        references |= member.references
        identifiers |= member.identifiers
    return Members(frozenset(references), frozenset(identifiers))


def terms_of(patient: Version) -> set[Term]:
    """Return the terms under which a list can name a Patient. Compare them with `Members.terms`."""
    terms: set[Term] = {DESCRIBED, ("patient", patient.name)}
    terms |= {("link", link) for link in patient.links if link.startswith(f"{PATIENT}/")}
    for system, value in _identifiers(patient.value):
        terms |= {("identifier", system, value), ("value", value)}
    return terms


def _incompleteness(resource: Mapping[str, Any], count: int) -> str:
    """Return why the resource does not list all its members, or an empty string if it does."""
    meta, quantity = resource.get("meta"), resource.get("quantity")
    if isinstance(meta, dict) and any(tag.get("code") == "SUBSETTED" for tag in _objects(meta.get("tag"))):
        return "the server returned only a part of the list"
    if any(resource.get(name) for name in _UNKNOWN_FORMS) or resource.get("mode") == "changes":
        return "the list has a modifier extension, implicit rules or further pages, or lists only changes"
    if resource.get("entry" if resource["resourceType"] == "Group" else "member"):
        return "the members are in an element that this resource type does not have"
    if (
        resource.get("actual") is False
        or resource.get("membership") == "definitional"
        or (resource.get("characteristic") and not count)
    ):
        return "the Group describes its members and does not list them"
    if isinstance(quantity, int) and quantity > count:
        return f"the Group has {quantity} members but lists only {count}"
    reasons = resource.get("emptyReason")
    codes = (
        {coding.get("code") for coding in _objects(reasons.get("coding"))}
        if isinstance(reasons, dict)
        else ()
    )
    if "withheld" in codes or "unavailable" in codes:
        return "the entries of the List are withheld or unavailable"
    return ""


def _member(reference: object, container: Mapping[str, Any], source: Source) -> Members:
    """Return the patient that a Reference names. The result is empty if it names none."""
    if not isinstance(reference, dict) or str(reference.get("type", PATIENT)).rpartition("/")[2] != PATIENT:
        return Members()
    identifiers = set(_identifiers({"identifier": [reference.get("identifier")]}))
    literal = str(reference.get("reference", "")).strip()
    if literal.startswith("#"):
        for contained in _objects(container.get("contained")):
            if (contained.get("resourceType"), contained.get("id")) == (PATIENT, literal[1:]):
                identifiers.update(_identifiers(contained))
    path, query = _relative(literal, source)
    if path == PATIENT:
        match parse_qsl(query.replace("+", "%2B")):
            # A comma or a backslash has a meaning in FHIR search, which this module does not implement.
            case [("identifier", token)] if not {",", "\\"} & set(token):
                system, value = token.split("|", 1) if "|" in token else ("", token)
                identifiers.update(_identifiers({"identifier": [{"system": system, "value": value}]}))
    elif reference_names.tail(path) == path:
        is_patient = reference_names.type_of(path) == PATIENT
        return Members(frozenset({path}), frozenset(identifiers)) if is_patient else Members()
    return Members(identifiers=frozenset(identifiers))


def _relative(literal: str, source: Source) -> tuple[str, str]:
    """Return the path below the server's base URL and the query, or empty strings if the URL is elsewhere."""
    try:
        url, base = urlsplit(urljoin(f"{source.base}/", literal)), urlsplit(f"{source.base}/")
        # A server behind a TLS proxy often writes its own URL with the other scheme.
        if not source.is_own(url._replace(scheme=base.scheme).geturl()):
            return "", ""
    except ValueError:
        return "", ""
    path = url.path.removeprefix("/" if literal.startswith(f"/{PATIENT}/") else base.path)
    return reference_names.normalise_reference(unquote(path)).rstrip("/"), url.query


def _identifiers(resource: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for identifier in _objects(resource.get("identifier")):
        system, value = identifier.get("system", ""), identifier.get("value")
        if isinstance(system, str) and isinstance(value, str) and value.strip():
            yield normalise_system(system), normalise_number(value)


def _objects(array: object) -> list[dict[str, Any]]:
    return [element for element in array if isinstance(element, dict)] if isinstance(array, list) else []
