"""Read a result's flag, whether its sender has written it as a code or in English or German words.

For example, `HH`, `Panic high` and `kritisch erhöht` all become the HL7 code `HH`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from consilium.formats.clinical.records import fold
from consilium.formats.fhir.display import mapping
from consilium.formats.fhir.values import codings, text
from consilium.formats.results.comments import announces_critical_result

OwnFlags = Mapping[tuple[str, str], str]
"""The standard flag for each of the senders' own flags, by code system and lower-case code."""

CRITICAL: Final = {"HH": "critically high", "LL": "critically low", "AA": "critically abnormal"}
ABNORMAL: Final = {
    "H": "high",
    "L": "low",
    "A": "abnormal",
    "HU": "significantly high",
    "H>": "significantly high",
    "LU": "significantly low",
    "L<": "significantly low",
    "HX": "above the threshold",
    "LX": "below the threshold",
    "EX": "outside the threshold",
    ">": "above the measuring range",
    "<": "below the measuring range",
    "POS": "positive",
    "DET": "detected",
    "RR": "reactive",
    "WR": "weakly reactive",
    "R": "resistant",
    "NS": "not susceptible",
    "UNE": "unexpected",
}
NEUTRAL: Final = {
    "IND": "indeterminate",
    "E": "equivocal",
    "B": "better",
    "W": "worse",
    "I": "intermediate",
    "U": "significant increase",
    "D": "significant decrease",
    "CAR": "carrier",
    "SDD": "susceptible, depending on the dose",
    "IE": "insufficient evidence",
    "MS": "moderately susceptible",
    "VS": "very susceptible",
    "SYN-R": "resistant in combination",
    "SYN-S": "susceptible in combination",
}
"""The flags that do not say whether a result is normal."""
NORMAL: Final = {
    "N": "normal",
    "NEG": "negative",
    "ND": "not detected",
    "NR": "non-reactive",
    "S": "susceptible",
    "EXP": "expected",
}
NAMES: Final = CRITICAL | ABNORMAL | NEUTRAL | NORMAL
"""The flags of HL7's code system ObservationInterpretation, the most serious first."""
SENDERS_FLAG: Final = "urn:consilium:senders-flag"
"""The code system of an unknown flag among a report's conclusions. A DiagnosticReport has no element for flags."""

_NAME_WORDS_MAX: Final = 2
_POSITIONS: Final = {flag: position for position, flag in enumerate(NAMES)}
_STANDARD_SYSTEM: Final = re.compile(r"^$|ObservationInterpretation|v2[-/]0078|113883\.(5\.83|12\.78)$")
_ABSENCE_SYSTEM: Final = re.compile(r"NullFlavor|data-absent-reason|113883\.5\.1008$")
_SPELLINGS: Final = {
    "HH": "ph,hp,ch,h*,h!,hhh",
    "LL": "pl,lp,cl,l*,l!,lll",
    "AA": "alert,very abnormal",
    "H": "h,hi,above high normal,above normal,above range,above reference range,elevated,hoch,erhoht,erhoeht",
    "L": "l,lo,below low normal,below normal,below range,below reference range,niedrig,erniedrigt",
    "A": "a,abn,auffallig,pathologisch",
    "POS": "positiv",
    "NEG": "negativ",
    "N": "n,wnl,within normal limits,within reference range,in range,unauffallig,normwertig,im normbereich",
}
_FLAGS_BY_PHRASE: Final = {
    **{name: flag for flag, name in reversed(NAMES.items())},
    # Outside HL7's code system, a single letter such as S or E could mean "severe" or "extreme".
    **{flag.lower(): flag for flag in NAMES if len(flag) > 1 or not flag.isalpha()},
    **{phrase: flag for flag, phrases in _SPELLINGS.items() for phrase in phrases.split(",")},
}
_CRITICAL_WORD: Final = re.compile(
    r"\b((?:no|not|non|nicht|kein[a-z]*)[ -](?:an? )?)?"
    r"(?:crit|critical[a-z]*|pani[ck][a-z]*|alarm[a-z]*|alert (?:high|low|value)|(?:high|low) alert|life.threatening"
    r"|(?:hoch)?krit(?:isch[a-z]*)?|lebens(?:bedrohlich|gefahrlich)[a-z]*|extremwert|hh|ll|aa)\b"
)
_HIGH_WORD: Final = re.compile(r"\b(?:hh?|hi|high|above|elevated|hoch|hohe[a-z]?|erhoe?ht[a-z]*)\b")
_LOW_WORD: Final = re.compile(r"\b(?:ll?|lo|low|below|tief|niedrig[a-z]*|erniedrigt[a-z]*)\b")


def flag_in_words(words: str) -> str:
    """Return the flag that a text states, or an empty string. Only a critical flag may be part of a longer text."""
    phrase = fold(words.replace("_", " "))
    if phrase in _FLAGS_BY_PHRASE:
        return _FLAGS_BY_PHRASE[phrase]
    if all(mention[1] for mention in _CRITICAL_WORD.finditer(phrase)):
        return ""
    is_high, is_low = bool(_HIGH_WORD.search(phrase)), bool(_LOW_WORD.search(phrase))
    return "AA" if is_high == is_low else "HH" if is_high else "LL"


def critical_conclusion(concept: Any, own_flags: OwnFlags | None = None) -> str:
    """Return the critical flag that a report's conclusion states. A diagnosis such as "Panic disorder" states none."""
    if (flag := flag_of(concept, own_flags)) not in CRITICAL:
        return ""
    bare_codings = [
        {"system": coding.get("system"), "code": coding.get("code")} for coding in codings(concept)
    ]
    phrases = [
        text(mapping(concept).get("text")),
        *(text(coding.get("display")) for coding in codings(concept)),
    ]
    is_stated = flag_of({"coding": bare_codings}, own_flags) in CRITICAL or any(
        announces_critical_result(phrase) or _is_only_a_flag(phrase) for phrase in filter(None, phrases)
    )
    return flag if flag and (is_stated or flag_of(concept) != flag) else ""


def _is_only_a_flag(phrase: str) -> bool:
    return not _LOW_WORD.sub("", _HIGH_WORD.sub("", _CRITICAL_WORD.sub("", fold(phrase)))).strip(" !*.")


def only_names_flag(words: str, flag: str) -> bool:
    """Return whether a text says nothing beyond a flag's name, so that a view need not show both."""
    return words == flag or (bool(flag_in_words(words)) and len(words.split()) <= _NAME_WORDS_MAX)


def flag_of(concept: Any, own_flags: OwnFlags | None = None) -> str | None:
    """Return a CodeableConcept's flag, None if the flag is unknown, or an empty string if the concept states none.

    The operator's mapping has priority. Otherwise the most serious of the codes and texts counts.
    """
    stated_codings = [
        (text(coding.get("system")), text(coding.get("code")).strip(), text(coding.get("display")))
        for coding in codings(concept)
        if not _ABSENCE_SYSTEM.search(text(coding.get("system")))
    ]
    free_text = text(concept) or text(mapping(concept).get("text"))
    keys = [*((system, code.lower()) for system, code, _ in stated_codings), ("", free_text.strip().lower())]
    if own_flags and (mapped_flag := most_serious(own_flags.get(key, "") for key in keys)):
        return mapped_flag
    flags = [code for system, code, _ in stated_codings if code in NAMES and _STANDARD_SYSTEM.search(system)]
    phrases = [free_text, *(phrase for _, code, display in stated_codings for phrase in (code, display))]
    phrases = [phrase for phrase in phrases if phrase.strip().lower() not in ("", "null")]
    flags += map(flag_in_words, phrases)
    if "AA" in flags:  # "Critical" next to "high" means "critically high".
        flags += [flag * 2 for flag in flags if flag in ("H", "L")]
    # The null flavour OTH says that the text is a flag which the code system lacks.
    is_absent = not phrases or (
        not stated_codings and any(coding.get("code") != "OTH" for coding in codings(concept))
    )
    return most_serious(flags) or ("" if is_absent else None)


def most_serious(flags: Iterable[str]) -> str:
    """Return the most serious of some flags, or an empty string."""
    return min(filter(None, flags), key=seriousness, default="")


def seriousness(flag: str) -> float:
    """Return a flag's position in the order from critical to normal. Any other text follows the abnormal flags."""
    return _POSITIONS.get(flag, _POSITIONS["UNE"] + 0.5)


def is_abnormal(flag: str) -> bool:
    """Return whether a flag is present, and is not known to mean a normal result."""
    return bool(flag) and flag not in NORMAL


def parse_own_flags(entries: Iterable[str]) -> dict[tuple[str, str], str]:
    """Parse an operator's entries such as `PH=HH` or `https://lab.example/flags|X=N`. Raises ValueError."""
    own_flags = {}
    for entry in entries:
        own_flag, _, flag = (part.strip() for part in entry.rpartition("="))
        system, _, code = own_flag.rpartition("|")
        if not code or flag not in NAMES:
            raise ValueError(f'Expected a flag and its HL7 code, such as "PH=HH" or "OK=N", not "{entry}"')
        own_flags[system, code.lower()] = flag
    return own_flags
