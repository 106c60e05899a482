"""Interpret the cells of rule tables: severities, and lists of drugs or codes.

The `check_` functions raise ValueError for a new file. The others accept anything, so that stored tables keep working.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Final

from consilium.formats import strict
from consilium.formats.decision_support.cards import Indicator
from consilium.formats.decision_support.phenotypes import is_gene, normalised
from consilium.formats.decision_support.substances import SALTS
from consilium.formats.decision_support.vocabulary import vocabulary, words
from consilium.formats.terminology import ATC, RXNORM, Code
from consilium.formats.terminology.term_syntax import FORMS, LITERAL as LITERAL, value_set_name

_CACHED_CELLS: Final = 20_000
_SEVERITIES: Final[dict[Indicator, str]] = {
    "critical": "contraindicated contraindication critical high major serious severe lifethreatening fatal avoid x "
    "grave kontraindiziert schwer schwerwiegend lebensbedrohlich hoch",
    "warning": "moderate medium warning caution monitor significant c d mittel mittelschwer moderat",
    "info": "info information informational low mild minor a b leicht gering geringfügig",
}
_INDICATORS: Final = {word: indicator for indicator, line in _SEVERITIES.items() for word in line.split()}
_BESIDE_SEVERITY: Final = frozenset({"very", "risk", "interaction", "severity", "combination", "category"})
_STORED_CRITICAL: Final = re.compile(r"contraindicated|critical|high|major|serious|severe", re.IGNORECASE)
_STORED_MINOR: Final = re.compile(r"info|low|mild|minor", re.IGNORECASE)
_LIST_SEPARATOR: Final = re.compile(r"[,\n]|\s(?:or|oder)\s", re.IGNORECASE)
_LOCAL_CODE: Final = re.compile(r"(?!.*[a-z]{5})(?=.*[0-9*])[0-9A-Za-z][0-9A-Za-z._-]*\*?")
_CODE_RANGE: Final = re.compile(
    r"[A-Z]\d\d[\w.]*-[A-Z]\d\d[\w.]*|(?<![\w-])\d{5} ?(?:[-\u2013]|to) ?\d{5}(?![\w-])"
)
_CODES_AS_NAME: Final = re.compile(
    r"[A-Z]?\d[\w.-]+( +[A-Z]?\d[\w.-]+)+|(?i:cvx|cpt|hcpcs|loinc|snomed|icd-?\d+)[ :]+[A-Z]?\d.*"
)
"""Matches a text such as `Z90.710 Z90.712` or `CVX 141`, which would be read as a name."""
_SALT: Final = re.compile(rf" ?(?:{SALTS}|sodium|potassium|calcium|hcl)$", re.IGNORECASE)
_PHENOTYPE: Final = re.compile(
    r"((likely|possible) )?(ultrarapid|rapid|normal|intermediate|poor|increased|decreased|no|uncertain|unknown)"
    r" (metabolizer|function)|indeterminate|normal|variable|n/a|no result|[≥>]?[\d.]+"
    r"|(?!.*(?:[,;/]| or )).*(positive|negative|deficien|susceptib|risk|respons|carrier|express).*|\S*(\*|rs)\d[^,;]*"
)


def terms(cell: str) -> list[str]:
    """Split a cell at its semicolons."""
    return [term for term in map(str.strip, cell.split(";")) if term]


def indicator_of(severity: str) -> Indicator:
    """Return the urgency of a severity. A stored table's unknown severity is judged by its beginning."""
    if indicator := _known_indicator(severity):
        return indicator
    return (
        "critical"
        if _STORED_CRITICAL.match(severity)
        else "info"
        if _STORED_MINOR.match(severity)
        else "warning"
    )


@lru_cache(_CACHED_CELLS)
def alternatives(term: str) -> tuple[str, ...]:
    """Return the drugs and codes in a term such as `warfarin, atc|B01AA04`, or nothing if one is unknown."""
    if value_set_name(term) or (term.startswith(LITERAL) and words(term.removeprefix(LITERAL))):
        return (term,)
    if not _LIST_SEPARATOR.search(term) and (known_term := _known_term(term)):
        return (known_term,)
    known_terms = tuple(
        _known_term(part.strip())
        for listed_term in filter(str.strip, _LIST_SEPARATOR.split(term))
        for part in ([listed_term] if "|" in listed_term else listed_term.split("/"))
    )
    # In `atc|B01AA03, B01AA04` or `oxycodone, 5`, a bare code may not mean what it would mean alone.
    is_mixed = len({bool(_LOCAL_CODE.fullmatch(known_term)) for known_term in known_terms}) > 1
    return known_terms if all(known_terms) and not is_mixed else ()


def check_severity(cell: str) -> None:
    """Check that a severity has exactly one known meaning."""
    if _known_indicator(cell) is None:
        raise ValueError(f"{cell[:60]!r} is not known (write contraindicated, major, moderate or minor)")


def check_drugs(cell: str, loaded_names: Collection[str]) -> None:
    """Check that each term is a code, a built-in name, or one of the drug tables' lower-case `loaded_names`."""
    for term in terms(cell):
        if not alternatives(term) and term.casefold() not in loaded_names:
            raise ValueError(
                f"has the unknown drug or code {term[:60]!r} (correct it, or write `{LITERAL}` before a rare name)"
            )
        if "/" in term and len(alternatives(term)) > 1:
            strict.note(f"{term!r} was read as a list, so its rule applies to each of these drugs alone.")


def check_codes(cell: str) -> None:
    """Check that each term of a schedule is a code, a list of codes, or a single name."""
    for term in terms(cell):
        if not alternatives(term) and _CODES_AS_NAME.fullmatch(term):
            raise ValueError(
                f"{term[:60]!r} is not understood (write SYSTEM|CODE, and separate codes with `;`)"
            )
        if not alternatives(term) and (
            re.search(r"[|,/+\n]| or ", term) or _CODE_RANGE.search(term) or not words(term)
        ):
            raise ValueError(
                f"{term[:60]!r} is not understood (separate codes with `;`, or write `{LITERAL}` before a name)"
            )


def check_gene(cell: str) -> None:
    """Check that a cell is one gene's symbol."""
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9-]*", cell):
        raise ValueError(f"{cell[:60]!r} is not the symbol of one gene")


def check_phenotype(cell: str) -> None:
    """Check that a cell is one phenotype."""
    if not _PHENOTYPE.fullmatch(normalised(cell[:200])):
        raise ValueError(f"{cell[:60]!r} is not one phenotype, such as Poor Metabolizer")


def _known_indicator(severity: str) -> Indicator | None:
    joined_text = re.sub(r"\b(contra|life)[\W_]+", r"\1", severity.casefold())
    indicators = {
        _INDICATORS.get(word) for word in re.findall(r"\w+", joined_text) if word not in _BESIDE_SEVERITY
    }
    return indicators.pop() if len(indicators) == 1 else None


def _known_term(term: str) -> str:
    """Return a code, or a drug's name without its salt. Return an empty string for anything else."""
    if _CODE_RANGE.search(term) or term.upper().startswith("CYP3") or is_gene(term.upper()):
        return ""
    if "|" in term:
        return term if _is_code(term) else ""
    if _LOCAL_CODE.fullmatch(term):
        return term
    if re.search(r"\s\W?\d+\W*$", term):  # The vocabulary ignores digits, so it would overlook a dose.
        return ""
    return next((name for name in (term, _SALT.sub("", term)) if words(name) in vocabulary().entries), "")


def _is_code(term: str) -> bool:
    if not re.fullmatch(r"[^|]*\| ?[^\s|/+&*]*[^\s|/+&]", term):
        return False
    code = Code.parse(term.removesuffix("*"))
    if code.system in (ATC, RXNORM) and not term.endswith("*"):
        return bool(FORMS[code.system].fullmatch(code.code))
    return code.system in ("", *FORMS) or bool(
        re.search("[:.]|^(?:icd|icpc|ops)", term.rpartition("|")[0].casefold())
    )
