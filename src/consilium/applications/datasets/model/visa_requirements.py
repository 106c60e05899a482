"""Evaluate visa requirements and access policies against a researcher's GA4GH visas.

A requirement (`VisaRequirement`) names a visa type and the accepted values, sources or asserting roles (`by`).
GA4GH writes
these as `const:TEXT`, `pattern:TEXT*` or `split_pattern:ONE;OTHER*`; plain text matches exactly. A visa with its
own conditions is valid only while the visas that satisfy them are valid.

A policy is satisfied if all requirements in one of its groups are met. A policy file maps policies to views of
datasets, in the format of Google's GA4GH implementation.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import translate
from typing import Any, Final

from consilium.applications.datasets.errors import BAD_REQUEST
from consilium.applications.datasets.model.visas import CheckedVisa, Visa
from consilium.formats import as_utf8

PATTERN_CHARS_MAX: Final = 4_096
PATTERN, SPLIT, CONST = "pattern:", "split_pattern:", "const:"
_VARIABLE: Final = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")


@dataclass(frozen=True, slots=True)
class VisaRequirement:
    """A requirement for one visa. None accepts any value. The visa must stay valid for `seconds`."""

    type: str
    value: Sequence[str] | None = None
    source: Sequence[str] | None = None
    by: Sequence[str] | None = None
    seconds: float = 0

    def is_met(self, visas: Sequence[Visa], now_s: float) -> bool:
        """Return whether one of the visas matches and stays valid for the required time."""
        return any(self.fits(visa) and is_valid(visa, visas, now_s, self.seconds) for visa in visas)

    def fits(self, visa: Visa) -> bool:
        """Return whether the visa has the required type, value, source and asserting role."""
        return (
            visa.type == self.type
            and _is_one_of(visa.value, self.value)
            and _is_one_of(visa.source, self.source)
            and _is_one_of(visa.by, self.by)
        )


def is_valid(visa: Visa, visas: Sequence[Visa], now_s: float, duration_s: float = 0) -> bool:
    """Return whether a visa stays valid for `duration_s` and the other visas satisfy one group of its conditions."""
    if visa.invalid_reason(now_s, duration_s):
        return False
    other_visas = [replace(other_visa, only_with=()) for other_visa in visas if other_visa is not visa]
    requirement_groups = [
        [parse_requirement(condition, duration_s) for condition in group] for group in visa.only_with
    ]
    return not requirement_groups or any(
        all(requirement.is_met(other_visas, now_s) for requirement in group) for group in requirement_groups
    )


def ends_s(visa: Visa, visas: Sequence[Visa], now_s: float) -> float:
    """Return when a valid visa expires, which is no later than the visas that satisfy its conditions."""
    other_visas = [
        other_visa for other_visa in visas if other_visa is not visa and not other_visa.invalid_reason(now_s)
    ]
    group_expiries_s = [
        min(
            (
                max(
                    (
                        other_visa.ends_s
                        for other_visa in other_visas
                        if parse_requirement(condition).fits(other_visa)
                    ),
                    default=now_s,
                )
                for condition in group
            ),
            default=visa.ends_s,
        )
        for group in visa.only_with
    ]
    return min(visa.ends_s, max(group_expiries_s, default=visa.ends_s))


def verdicts(checked_visas: Sequence[CheckedVisa], now_s: float) -> list[str]:
    """Return a verdict for each visa of a passport: the word "counts" if it is valid, or else the reason why not."""
    verified_visas = [checked_visa.visa for checked_visa in checked_visas if not checked_visa.fault]
    return [
        checked_visa.verdict(now_s)
        if checked_visa.fault
        or checked_visa.visa.invalid_reason(now_s)
        or is_valid(checked_visa.visa, verified_visas, now_s)
        else "no: no other visa meets its conditions"
        for checked_visa in checked_visas
    ]


def parse_requirement(requirement_json: Mapping[str, Any], seconds: float | None = None) -> VisaRequirement:
    """Parse a visa requirement from JSON. Raises `datasets.bad_request` if it is invalid."""
    if not isinstance(requirement_json.get("type"), str):
        raise BAD_REQUEST("a visa requirement must name a visa type")
    accepted_values = {
        name: _texts(requirement_json[name], name)
        for name in ("value", "source", "by")
        if requirement_json.get(name) is not None
    }
    duration_s = requirement_json.get("seconds", 0) if seconds is None else seconds
    if type(duration_s) not in (int, float) or duration_s < 0:
        raise BAD_REQUEST("a visa requirement's duration must be a non-negative number of seconds")
    return VisaRequirement(requirement_json["type"], seconds=float(duration_s), **accepted_values)


# --- policies ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Policies:
    """A policy file: the views of each dataset and the visas that they require."""

    trusted: Mapping[str, Any] = field(default_factory=dict)
    policies: Mapping[str, Any] = field(default_factory=dict)
    resources: Mapping[str, Any] = field(default_factory=dict)

    def views(self, visas: Sequence[Visa], now_s: float) -> list[str]:
        """Return the sorted `data/view/role` paths that these visas unlock now. A role without a policy is denied.

        Raises:
            Refused: `datasets.bad_request` if a policy is malformed.
        """
        try:
            return self._views(visas, now_s)
        except (AttributeError, TypeError, re.error) as error:
            raise BAD_REQUEST(f"a policy, or a role that refers to one, is malformed: {error}") from None

    def _views(self, visas: Sequence[Visa], now_s: float) -> list[str]:
        paths = []
        for resource, resource_json in self.resources.items():
            for view, view_json in _members(resource_json, "views"):
                for role, role_json in _members(view_json, "roles"):
                    policy_references = role_json.get("policies")
                    if policy_references and all(
                        self._is_met(reference, visas, now_s) for reference in policy_references
                    ):
                        paths.append(f"{resource}/{view}/{role}")
        return sorted(paths)

    def _is_met(self, policy_reference: Mapping[str, Any], visas: Sequence[Visa], now_s: float) -> bool:
        """Return whether the visas satisfy the named policy. An undefined policy denies access."""
        policy = self.policies.get(str(policy_reference.get("name")))
        if not isinstance(policy, dict):
            return False
        arguments = {str(name): str(value) for name, value in (policy_reference.get("args") or {}).items()}
        for name, variable in (policy.get("variableDefinitions") or {}).items():
            if (
                re.fullmatch(str(variable.get("regexp", ".*"))[:PATTERN_CHARS_MAX], arguments.get(name, ""))
                is None
            ):
                return False
        groups = [group.get("allOf") for group in policy.get("anyOf") or ()]
        return any(
            group
            and all(
                self._parse_requirement(requirement_json, arguments).is_met(visas, now_s)
                for requirement_json in group
            )
            for group in groups
        )

    def _parse_requirement(
        self, requirement_json: Mapping[str, Any], arguments: Mapping[str, str]
    ) -> VisaRequirement:
        """Parse a requirement, substituting the policy's variables and expanding groups of trusted sources."""
        substituted_json = {
            name: _VARIABLE.sub(lambda match: arguments.get(match[1], ""), text)
            if isinstance(text, str)
            else text
            for name, text in requirement_json.items()
        }
        requirement = parse_requirement(substituted_json)
        if requirement.source is None:
            return requirement
        return replace(requirement, source=list(self._sources(requirement.source, requirement.type)))

    def _sources(self, source_patterns: Iterable[str], visa_type: str) -> Iterable[str]:
        for source_pattern in source_patterns:
            for name in _choices(source_pattern):
                group = self.trusted.get(name)
                if group is None:
                    yield name
                elif visa_type in (group.get("visaTypes") or [visa_type]):
                    yield from group.get("sources") or ()


def read_policies(raw: bytes) -> Policies:
    """Parse a policy file. Raises `datasets.bad_request` if it is invalid."""
    try:
        parsed_json = json.loads(as_utf8(raw))
    except ValueError, RecursionError:
        parsed_json = None
    document = parsed_json if isinstance(parsed_json, dict) else {}
    sections = ("trustedSources", "policies", "resources")
    if not all(isinstance(document.get(section), dict) for section in sections):
        raise BAD_REQUEST(f"a policy file must have {', '.join(sections)}")
    return Policies(document["trustedSources"], document["policies"], document["resources"])


# --- internal ---------------------------------------------------------------------------------------------------------


def _is_one_of(text: str, patterns: Collection[str] | None) -> bool:
    return patterns is None or any(_is_like(text, pattern) for pattern in patterns)


def _is_like(text: str, pattern: str) -> bool:
    if pattern.startswith((PATTERN, SPLIT)):
        return any(
            re.fullmatch(translate(_escape_brackets(choice)), text) is not None
            for choice in _choices(pattern)
        )
    return text == pattern.removeprefix(CONST)


def _choices(pattern: str) -> list[str]:
    if pattern.startswith(SPLIT):
        return pattern.removeprefix(SPLIT).split(";")
    return [pattern.removeprefix(PATTERN).removeprefix(CONST)]


def _escape_brackets(pattern: str) -> str:
    """Escape brackets, because GA4GH patterns support only `*` and `?`."""
    return pattern.replace("[", "[[]")


def _texts(value: Any, name: str) -> list[str]:
    strings = [value] if isinstance(value, str) else value
    if not isinstance(strings, list) or not all(
        isinstance(string, str) and len(string) <= PATTERN_CHARS_MAX for string in strings
    ):
        raise BAD_REQUEST(f"{name}: expected a string or a list of strings")
    return strings


def _members(parent: Any, name: str) -> list[tuple[str, Mapping[str, Any]]]:
    children = parent.get(name) if isinstance(parent, dict) else None
    return (
        [(key, value) for key, value in children.items() if isinstance(value, dict)]
        if isinstance(children, dict)
        else []
    )
