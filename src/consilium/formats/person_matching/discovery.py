"""Decide whether another member's patient is one of ours. This module is the interface of discovery's matching.

For example, a query for Ava Lund with her birth date and address is `certain` if we have registered exactly that.
It is `doubtful` if we know only Eva Lund, who may be her twin or a typing error. It is `none` if the two also have
different national numbers. docs/concepts/identity.md lists the rules.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Final, Literal

from consilium.formats.person_matching.comparison import Comparison, compare
from consilium.formats.person_matching.demographics import (
    DEMOGRAPHICS_BYTES_MAX,
    Address,
    Demographics,
    NationalNumber,
    PersonName,
    demographics_of,
    demographics_of_number,
    describe,
)
from consilium.formats.person_matching.discovery_index import KEYS_MAX, NEW_YEAR, discovery_keys, name_terms
from consilium.formats.person_matching.normalisation import date_parts
from consilium.formats.person_matching.scoring import Level
from consilium.formats.person_matching.versions import changes_identity, combined, updated

__all__ = [
    "DEMOGRAPHICS_BYTES_MAX",
    "KEYS_MAX",
    "REVIEW_CANDIDATES_MAX",
    "Address",
    "Demographics",
    "Frequency",
    "Grade",
    "NationalNumber",
    "PersonName",
    "changes_identity",
    "combined",
    "decide",
    "demographics_of",
    "demographics_of_number",
    "describe",
    "discovery_keys",
    "grade",
    "is_vetoed",
    "name_terms",
    "updated",
]

Grade = Literal["certain", "doubtful", "none"]
Frequency = Callable[[str], float]
"""Returns the share of the holder's registrations that have a term of `name_terms`."""

REVIEW_CANDIDATES_MAX: Final = 3
CERTAIN_BITS_MIN: Final = 36
"""The evidence that a match needs if no number, address or telephone confirms it."""
BIRTH_DATE_BITS: Final = math.log2(80 * 365)
"""The evidence of an equal birth date, if births are spread evenly over 80 years."""
CLOSE_BIRTH_DATE_COST_BITS: Final = 5
"""The evidence that a close birth date lacks, because about 32 dates are close to any date."""
CLOSE_NAME_COST_BITS: Final = 3
"""The evidence that a close family name lacks. It assumes that eight times as many people have a close name."""
POSTAL_CODE_BITS_MAX: Final = 6
"""The most evidence that a shared postal code adds. It is limited because namesakes often live near each other."""
_AT_LEAST_CLOSE: Final = ("same", "close")
_RANKS: Final[Mapping[Level, int]] = {"same": 2, "close": 1, "different": -1}


def is_vetoed(first: Demographics, second: Demographics) -> bool:
    """Return whether a conflict or a placeholder name forbids linking two registrations automatically."""
    return bool(compare(first, second).vetoes)


def grade(asked: Demographics, registered: Demographics, frequency: Frequency) -> Grade:
    """Grade one pair. `frequency` is called only if the rarity of the names decides the grade."""
    return _grade(asked, registered, compare(asked, registered), frequency)


def decide(
    asked: Demographics, candidates: Mapping[bytes, Demographics], frequency: Frequency
) -> tuple[Grade, list[bytes]]:
    """Return the answer to a query, with the one certain candidate or the best candidates for a review."""
    cached_frequency = cache(frequency)
    comparisons = {
        candidate_id: compare(asked, registered) for candidate_id, registered in candidates.items()
    }
    grades = {
        candidate_id: _grade(asked, candidates[candidate_id], comparison, cached_frequency)
        for candidate_id, comparison in comparisons.items()
    }
    ranked_ids = sorted(
        (candidate_id for candidate_id in candidates if grades[candidate_id] != "none"),
        key=lambda candidate_id: (
            grades[candidate_id] != "certain",
            -_rank(comparisons[candidate_id]),
            candidate_id,
        ),
    )
    if not ranked_ids:
        return "none", []
    best_id, *other_ids = ranked_ids
    has_rival = any(
        grades[other_id] == "certain" or _is_rival(comparisons[other_id], comparisons[best_id])
        for other_id in other_ids
    )
    if grades[best_id] == "certain" and not has_rival:
        return "certain", [best_id]
    return "doubtful", ranked_ids[:REVIEW_CANDIDATES_MAX]


def _grade(
    asked: Demographics, registered: Demographics, comparison: Comparison, frequency: Frequency
) -> Grade:
    if not comparison.vetoes and _is_certain(asked, registered, comparison, frequency):
        return "certain"
    is_multiple_birth = asked.is_multiple_birth or registered.is_multiple_birth
    if _are_two_people(comparison, is_multiple_birth=is_multiple_birth):
        return "none"
    if comparison.number == "same":
        return "doubtful"
    if comparison.number == "different" and not comparison.shares_contact:
        # Namesakes explain two numbers better than a clerk's mistake does, unless the name is rare.
        is_rare = _has_rare_names(asked, registered, comparison, frequency)
        return "doubtful" if is_rare else "none"
    levels = (comparison.given, comparison.family, comparison.birth_date)
    agreements = sum(level in _AT_LEAST_CLOSE for level in levels)
    agreements += comparison.shares_contact or comparison.shares_postal_code
    return "doubtful" if agreements >= (3 if "different" in levels else 2) else "none"


def _is_certain(
    asked: Demographics, registered: Demographics, comparison: Comparison, frequency: Frequency
) -> bool:
    """Apply the three rules for a certain match to a pair without a veto."""
    if _may_be_relatives(asked, registered, comparison):
        return False
    if comparison.number == "same" and not comparison.has_personal_number:
        # The number may be that of a family's insurance card, so it cannot tell siblings apart.
        return comparison.given == "same" and comparison.birth_date in _AT_LEAST_CLOSE
    if comparison.number == "same":
        levels = (comparison.given, comparison.family, comparison.birth_date)
        return sum(level in _AT_LEAST_CLOSE for level in levels) >= 2
    if any(date_parts(person.birth_date)[1:] == NEW_YEAR for person in (asked, registered)):
        return False
    if comparison.given != "same" or comparison.family not in _AT_LEAST_CLOSE:
        return False
    if comparison.birth_date == "same" and comparison.shares_contact:
        return True
    return _has_rare_names(asked, registered, comparison, frequency)


def _may_be_relatives(asked: Demographics, registered: Demographics, comparison: Comparison) -> bool:
    """Return whether a known twin or a junior lacks the one element that would tell her from her relative."""
    is_multiple_birth = any(person.is_multiple_birth or person.birth_order for person in (asked, registered))
    has_birth_orders = bool(asked.birth_order and registered.birth_order)
    if is_multiple_birth and not (has_birth_orders or comparison.has_identical_given_names):
        return True
    return asked.suffix != registered.suffix and comparison.birth_date == "unknown"


def _has_rare_names(
    asked: Demographics, registered: Demographics, comparison: Comparison, frequency: Frequency
) -> bool:
    """Return whether the names, birth date and postal code give enough evidence, as in the Fellegi-Sunter model."""
    if (
        comparison.given != "same"
        or comparison.has_swapped_names
        or comparison.family not in _AT_LEAST_CLOSE
        or comparison.birth_date not in _AT_LEAST_CLOSE
    ):
        return False
    bits = BIRTH_DATE_BITS - CLOSE_BIRTH_DATE_COST_BITS * (comparison.birth_date == "close")
    bits -= CLOSE_NAME_COST_BITS * (comparison.family == "close")
    asked_terms, registered_terms = name_terms(asked), name_terms(registered)
    for prefix in ("given:", "family:"):
        # If the spellings differ, the commonest one counts, because a typing error makes any name look rare.
        terms = [term for term in asked_terms & registered_terms if term.startswith(prefix)] or [
            term for term in asked_terms | registered_terms if term.startswith(prefix)
        ]
        bits += _rarity_bits(terms, frequency)
    if CERTAIN_BITS_MIN - POSTAL_CODE_BITS_MAX <= bits < CERTAIN_BITS_MIN:
        codes = [term for term in asked_terms & registered_terms if term.startswith("postal:")]
        bits += _rarity_bits(codes, frequency)
    return bits >= CERTAIN_BITS_MIN


def _rarity_bits(terms: Iterable[str], frequency: Frequency) -> float:
    share = max(map(frequency, terms), default=1.0)
    return -math.log2(share) if 0 < share < 1 else 0


def _are_two_people(comparison: Comparison, *, is_multiple_birth: bool) -> bool:
    """Return whether two independent differences rule out a mistake, so that a review would be wasted."""
    conflicts = comparison.vetoes - {"placeholder"}
    has_other_birth_date = comparison.birth_date == "different"
    if comparison.given == "different" and has_other_birth_date:
        return True
    if comparison.number == "same":
        return False
    if comparison.number != "unknown" and (comparison.given != "same" or conflicts - {"number"}):
        return True
    return (
        len(conflicts) >= 2
        or (has_other_birth_date and bool(conflicts))
        or ("birth order" in conflicts and comparison.given != "same")
        or ("given name" in conflicts and is_multiple_birth)
    )


def _is_rival(other: Comparison, best: Comparison) -> bool:
    """Return whether a doubtful candidate could be the person, although the best candidate is certain."""
    if other.number == "same":
        return best.number != "same" or best.given != "same" or not other.vetoes
    return best.number != "same" and not other.vetoes


def _rank(comparison: Comparison) -> int:
    levels = (comparison.given, comparison.family, comparison.birth_date)
    return (
        3 * _RANKS.get(comparison.number, 0)
        + sum(_RANKS.get(level, 0) for level in levels)
        + comparison.shares_contact
        - len(comparison.vetoes)
    )
