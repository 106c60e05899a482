"""Translate the parameters of a Patient search into terms of the patient index.

Source: IHE PDQm, ITI-78 (search parameters, and the domains to be returned).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from consilium.formats.text_search import folded
from consilium.gateway.protocols.search.predicates import remove_escapes, split, split_prefix
from consilium.ingest.matching.name_words import typed_words
from consilium.ingest.matching.search_terms import NAME_PARTS, Term, identifier_term, prefix_term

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
"""The penalty that is added to the sort rank of a criterion that matches a large share of all patients."""


@dataclass(frozen=True, slots=True)
class PatientCriteria:
    """Groups of index terms, most selective first. A candidate has a term of each group.

    `is_selective` means that a group can narrow a large institution's patients down to a few. A patient who
    matches one of the `alternatives` instead of `groups` is a candidate too.
    """

    groups: tuple[frozenset[Term], ...]
    is_selective: bool = True
    alternatives: tuple[tuple[frozenset[Term], ...], ...] = ()

    @property
    def identifiers(self) -> list[Term]:
        """The identifiers that have both a system and a value."""
        return [term for group in self.groups for term in group if term.system and term.value]

    def without_prefixes(self) -> PatientCriteria:
        """Return the criteria under which the beginning of a name is not enough."""
        groups = (frozenset(term for term in group if not term.is_prefix) for group in self.groups)
        return replace(self, groups=tuple(groups))


def criteria_of(parameters: Iterable[tuple[str, str]]) -> PatientCriteria | None:
    """Return the criteria for valid Patient search parameters, or None if none is an identifier or demographic."""
    indexed_parameters = [
        (*name.partition(":")[::2], value) for name, value in parameters if name.partition(":")[0] in _FIELDS
    ]
    if not indexed_parameters:
        return None
    groups = (
        _group(name, split(value, ","), is_exact=modifier == "exact")
        for name, modifier, value in indexed_parameters
        if modifier in ("", "exact")
    )
    ranked_groups = sorted(
        (ranked_group for ranked_group in groups if ranked_group[1]), key=lambda ranked_group: ranked_group[0]
    )
    return PatientCriteria(
        tuple(terms for _, terms in ranked_groups), any(rank < _BROAD for rank, _ in ranked_groups)
    )


def requested_domains(parameters: Iterable[tuple[str, str]]) -> set[str]:
    """Return the identifier systems that a search names without a value, as in `identifier=urn:oid:1.2.3|`."""
    terms = [
        _identifier(token)
        for name, value in parameters
        if name == "identifier"
        for token in split(value, ",")
    ]
    return {term.system for term in terms if not term.value}


def _group(name: str, values: Sequence[str], *, is_exact: bool) -> tuple[int, frozenset[Term]]:
    """Return a search parameter's selectivity rank and its index terms. It has no terms if the patient index cannot
    evaluate it.
    """
    if name == "identifier":
        terms = {_identifier(search_value) for search_value in values}
        is_broad = any(not term.value for term in terms)
    elif name == "birthdate":
        terms = {Term(name, date) for search_value in values for date in _dates(search_value)}
        is_broad = any(len(term.value) < _DAY_CHARS for term in terms)
    elif name == "gender" or _FIELDS[name] == ("telecom",):
        codes = [remove_escapes(split(search_value, "|")[-1]).casefold() for search_value in values]
        terms = {Term(_FIELDS[name][0], code) for code in codes} if all(codes) else set()
        is_broad = name == "gender"
    else:
        terms = {
            Term(field, folded(remove_escapes(search_value)))
            for search_value in values
            for field in _FIELDS[name]
        }
        if name in NAME_PARTS and not is_exact:
            terms |= {
                prefix_term(field, spellings[0])
                for search_value in values
                for spellings in typed_words(remove_escapes(search_value))[:1]
                for field in _FIELDS[name]
            }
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
    first_year = year if prefix in ("ge", "gt", "sa") else YEARS[0]
    last_year = year if prefix in ("le", "lt", "eb") else YEARS[-1]
    return [date[:4], *(str(birth_year) for birth_year in YEARS if first_year <= birth_year <= last_year)]
