"""Translate the parameters of a Patient search into terms of the patient index.

Source: IHE PDQm, ITI-78 (search parameters, and the domains to be returned).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.formats.text_search import folded
from consilium.gateway.search.predicates import remove_escapes, split, split_prefix
from consilium.ingest.matching.search_terms import Term, identifier_term

YEARS: Final = range(1880, 2101)
"""The years of birth that an open-ended range covers."""
_DAY_CHARS: Final = len("1961-04-12")
_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    "identifier": ("identifier",),
    **dict.fromkeys(("telecom", "phone", "email"), ("telecom",)),
    "birthdate": ("birthdate",),
    "family": ("family",),
    "mothersMaidenName": ("maiden",),
    "name": ("family", "given", "name"),
    "given": ("given",),
    **dict.fromkeys(
        ("address-postalcode", "address", "address-city", "address-state", "address-country"), ("address",)
    ),
    "gender": ("gender",),
    "active": (),
}
"""The parameters that search the institution's patients, most selective first, with their fields in the index."""
_BROAD: Final = len(_FIELDS)
"""The rank of a criterion that selects a large share of all patients."""


@dataclass(frozen=True, slots=True)
class PatientCriteria:
    """Groups of index terms, most selective first. A candidate has a term of each group.

    `is_selective` means that a group can narrow a large institution's patients down to a few.
    """

    groups: tuple[frozenset[Term], ...]
    is_selective: bool = True

    @property
    def identifiers(self) -> list[Term]:
        """The identifiers that have both a system and a value."""
        return [one for group in self.groups for one in group if one.system and one.value]


def criteria_of(given: Iterable[tuple[str, str]]) -> PatientCriteria | None:
    """Return the criteria for valid Patient search parameters, or None if none is an identifier or demographic."""
    known = [(*name.partition(":")[::2], value) for name, value in given if name.partition(":")[0] in _FIELDS]
    if not known:
        return None
    groups = (_group(name, split(value, ",")) for name, modifier, value in known if modifier in ("", "exact"))
    ranked = sorted((one for one in groups if one[1]), key=lambda one: one[0])
    return PatientCriteria(tuple(terms for _, terms in ranked), any(rank < _BROAD for rank, _ in ranked))


def requested_domains(given: Iterable[tuple[str, str]]) -> set[str]:
    """Return the identifier systems that a search names without a value, as in `identifier=urn:oid:1.2.3|`."""
    terms = [_identifier(one) for name, value in given if name == "identifier" for one in split(value, ",")]
    return {one.system for one in terms if not one.value}


def _group(name: str, values: Sequence[str]) -> tuple[int, frozenset[Term]]:
    """Return a parameter's rank and terms. It has no terms if the index cannot evaluate it."""
    if name == "identifier":
        terms = {_identifier(one) for one in values}
        is_broad = any(not one.value for one in terms)
    elif name == "birthdate":
        terms = {Term(name, date) for one in values for date in _dates(one)}
        is_broad = any(len(one.value) < _DAY_CHARS for one in terms)
    elif name == "gender" or _FIELDS[name] == ("telecom",):
        codes = [remove_escapes(split(one, "|")[-1]).casefold() for one in values]
        terms = {Term(_FIELDS[name][0], one) for one in codes} if all(codes) else set()
        is_broad = name == "gender"
    else:
        terms = {Term(field, folded(remove_escapes(one))) for one in values for field in _FIELDS[name]}
        is_broad = name in ("address-city", "address-state", "address-country")
    return list(_FIELDS).index(name) + _BROAD * is_broad, frozenset(terms)


def _identifier(token: str) -> Term:
    *system, value = map(remove_escapes, split(token, "|"))
    return identifier_term("".join(system), value)


def _dates(value: str) -> list[str]:
    """Return the day, or else the years, in which a matching patient can have been born."""
    prefix, date = split_prefix(value)
    if prefix == "eq":
        return [date if len(date) == _DAY_CHARS else date[:4]]
    year = int(date[:4])
    first = year if prefix in ("ge", "gt", "sa") else YEARS[0]
    last = year if prefix in ("le", "lt", "eb") else YEARS[-1]
    return [date[:4], *(str(one) for one in YEARS if first <= one <= last)]
