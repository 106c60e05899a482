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
        return any(self.fits(one) and counts(one, visas, now_s, self.seconds) for one in visas)

    def fits(self, visa: Visa) -> bool:
        """Return whether the visa has the required type, value, source and asserting role."""
        return (
            visa.type == self.type
            and _is_one_of(visa.value, self.value)
            and _is_one_of(visa.source, self.source)
            and _is_one_of(visa.by, self.by)
        )


def counts(visa: Visa, visas: Sequence[Visa], now_s: float, seconds: float = 0) -> bool:
    """Return whether a visa stays valid for `seconds` and the other visas satisfy one group of its conditions."""
    if visa.trouble(now_s, seconds):
        return False
    others = [replace(one, only_with=()) for one in visas if one is not visa]
    groups = [[demand(one, seconds) for one in group] for group in visa.only_with]
    return not groups or any(all(one.is_met(others, now_s) for one in group) for group in groups)


def ends_s(visa: Visa, visas: Sequence[Visa], now_s: float) -> float:
    """Return when a valid visa expires, which is no later than the visas that satisfy its conditions."""
    others = [one for one in visas if one is not visa and not one.trouble(now_s)]
    groups = [
        min(
            (max((one.ends_s for one in others if demand(said).fits(one)), default=now_s) for said in group),
            default=visa.ends_s,
        )
        for group in visa.only_with
    ]
    return min(visa.ends_s, max(groups, default=visa.ends_s))


def verdicts(read: Sequence[CheckedVisa], now_s: float) -> list[str]:
    """Return `counts` for each valid visa of a passport, and the reason for each invalid one."""
    sound = [one.visa for one in read if not one.fault]
    return [
        one.verdict(now_s)
        if one.fault or one.visa.trouble(now_s) or counts(one.visa, sound, now_s)
        else "no: no other visa meets its conditions"
        for one in read
    ]


def demand(said: Mapping[str, Any], seconds: float | None = None) -> VisaRequirement:
    """Parse a visa requirement from JSON. Raises `datasets.bad_request` if it is invalid."""
    if not isinstance(said.get("type"), str):
        raise BAD_REQUEST("a visa requirement must name a visa type")
    wanted = {
        name: _texts(said[name], name) for name in ("value", "source", "by") if said.get(name) is not None
    }
    lasting = said.get("seconds", 0) if seconds is None else seconds
    if type(lasting) not in (int, float) or lasting < 0:
        raise BAD_REQUEST("a visa requirement's duration must be a non-negative number of seconds")
    return VisaRequirement(said["type"], seconds=float(lasting), **wanted)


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
        found = []
        for resource, one in self.resources.items():
            for view, seen in _members(one, "views"):
                for role, said in _members(seen, "roles"):
                    asked = said.get("policies")
                    if asked and all(self._is_met(each, visas, now_s) for each in asked):
                        found.append(f"{resource}/{view}/{role}")
        return sorted(found)

    def _is_met(self, asked: Mapping[str, Any], visas: Sequence[Visa], now_s: float) -> bool:
        """Return whether the visas satisfy the named policy. An undefined policy denies access."""
        policy = self.policies.get(str(asked.get("name")))
        if not isinstance(policy, dict):
            return False
        given = {str(name): str(value) for name, value in (asked.get("args") or {}).items()}
        for name, variable in (policy.get("variableDefinitions") or {}).items():
            if (
                re.fullmatch(str(variable.get("regexp", ".*"))[:PATTERN_CHARS_MAX], given.get(name, ""))
                is None
            ):
                return False
        groups = [group.get("allOf") for group in policy.get("anyOf") or ()]
        return any(
            group and all(self._demand(one, given).is_met(visas, now_s) for one in group) for group in groups
        )

    def _demand(self, said: Mapping[str, Any], given: Mapping[str, str]) -> VisaRequirement:
        """Parse a requirement, substituting the policy's variables and expanding groups of trusted sources."""
        filled = {
            name: _VARIABLE.sub(lambda found: given.get(found[1], ""), text)
            if isinstance(text, str)
            else text
            for name, text in said.items()
        }
        found = demand(filled)
        if found.source is None:
            return found
        return replace(found, source=list(self._sources(found.source, found.type)))

    def _sources(self, named: Iterable[str], kind: str) -> Iterable[str]:
        for text in named:
            for name in _choices(text):
                group = self.trusted.get(name)
                if group is None:
                    yield name
                elif kind in (group.get("visaTypes") or [kind]):
                    yield from group.get("sources") or ()


def read_policies(raw: bytes) -> Policies:
    """Parse a policy file. Raises `datasets.bad_request` if it is invalid."""
    try:
        found = json.loads(as_utf8(raw))
    except (ValueError, RecursionError):
        found = None
    known = found if isinstance(found, dict) else {}
    parts = ("trustedSources", "policies", "resources")
    if not all(isinstance(known.get(one), dict) for one in parts):
        raise BAD_REQUEST(f"a policy file must have {', '.join(parts)}")
    return Policies(known["trustedSources"], known["policies"], known["resources"])


# --- internal ---------------------------------------------------------------------------------------------------------


def _is_one_of(text: str, wanted: Collection[str] | None) -> bool:
    return wanted is None or any(_is_like(text, one) for one in wanted)


def _is_like(text: str, wanted: str) -> bool:
    if wanted.startswith((PATTERN, SPLIT)):
        return any(re.fullmatch(translate(_plain(one)), text) is not None for one in _choices(wanted))
    return text == wanted.removeprefix(CONST)


def _choices(text: str) -> list[str]:
    if text.startswith(SPLIT):
        return text.removeprefix(SPLIT).split(";")
    return [text.removeprefix(PATTERN).removeprefix(CONST)]


def _plain(pattern: str) -> str:
    """Escape brackets, because GA4GH patterns support only `*` and `?`."""
    return pattern.replace("[", "[[]")


def _texts(value: Any, name: str) -> list[str]:
    found = [value] if isinstance(value, str) else value
    if not isinstance(found, list) or not all(
        isinstance(one, str) and len(one) <= PATTERN_CHARS_MAX for one in found
    ):
        raise BAD_REQUEST(f"{name}: expected a string or a list of strings")
    return found


def _members(one: Any, name: str) -> list[tuple[str, Mapping[str, Any]]]:
    inner = one.get(name) if isinstance(one, dict) else None
    return (
        [(key, value) for key, value in inner.items() if isinstance(value, dict)]
        if isinstance(inner, dict)
        else []
    )
