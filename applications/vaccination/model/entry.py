"""A vaccination as its institution certifies it, and what is wrong with one.

    one = Vaccination("Ada Example", born, day, "Comirnaty", (Code("cvx", "208"),), dose=2, doses=2)
    require_sound(one, today)

Each reason names what to write instead. What cannot be right is refused before anything is signed: a certificate that
was wrong for a minute may have been shown in that minute.
"""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass
from datetime import date
from typing import Final

from consilium.applications.vaccination.errors import BAD_ENTRY
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.vaccines import Code
from consilium.ledger.api import Digest, Tag, codec

TEXT_CHARS_MAX: Final = 120
"""Of a name, a vaccine, a place: a picture has to have room for it."""
CODES_MAX: Final = 4
DOSES_MAX: Final = 50
YEARS_MAX: Final = 130
"""Nobody is older."""
FIRST_DAY: Final = date(1900, 1, 1)

_SAME: Final = Tag("consilium/vaccination/same/1")
_WORD: Final = re.compile(r"[^\W_]+")
_SPELLED: Final = (("ae", "a"), ("oe", "o"), ("ue", "u"))
"""Who has no umlauts writes them so."""
_TITLES: Final = frozenset(("dr", "frau", "herr", "miss", "mr", "mrs", "ms", "prof"))


@dataclass(frozen=True, slots=True)
class Vaccination:
    """Who was vaccinated, with what, and when. `against` are illnesses, where somebody said them; `dose` is the second
    of `doses`, as far as that is known."""

    name: str
    born: date
    day: date
    vaccine: str
    codes: tuple[Code, ...]
    against: tuple[str, ...] = ()
    dose: int | None = None
    doses: int | None = None
    product: str = ""
    lot: str = ""
    place: str = ""

    @property
    def illnesses(self) -> tuple[str, ...]:
        """What it is against: by its code, else as somebody said; none where nobody knows."""
        return next(filter(None, map(vaccines.against, self.codes)), self.against)

    @property
    def is_complete(self) -> bool | None:
        """Whether no dose is missing; None where nobody said how many there are."""
        return None if self.doses is None or self.dose is None else self.dose == self.doses

    @property
    def about(self) -> str:
        """The illnesses in words, or the vaccine."""
        return ", ".join(self.illnesses) or self.vaccine


def require_sound(one: Vaccination, today: date) -> None:
    """That it can be so; `today` is the last day that has begun anywhere. Raises Refused `vaccination.bad_entry`, with
    all reasons."""
    reasons = [*_missing(one), *_days(one, today), *_doses(one), *_lengths(one)]
    if reasons:
        raise BAD_ENTRY("; ".join(reasons))


def sameness(one: Vaccination) -> Digest:
    """The same for the same vaccination (32 bytes), however somebody writes it: the person by name and birth date, the
    day, and the illnesses. Order, accents, capitals and titles of a name do not matter; lot, product and dose do not
    either, for who corrects them speaks of the same one."""
    known = next(filter(None, map(vaccines.against, one.codes)), None) or (str(one.codes[0]),)
    return _SAME.digest(
        codec.encode((folded(one.name), one.born.isoformat(), one.day.isoformat(), list(known)))
    )


def folded(name: str) -> list[str]:
    """The words of a person's name, as they are compared."""
    parted = unicodedata.normalize("NFKD", name.casefold())
    plain = "".join(one for one in parted if not unicodedata.combining(one))
    for spelled, letter in _SPELLED:
        plain = plain.replace(spelled, letter)
    words = _WORD.findall(plain)
    return sorted(one for one in words if one not in _TITLES) or sorted(words)


# --- what is wrong ----------------------------------------------------------------------------------------------------


def _missing(one: Vaccination) -> list[str]:
    reasons = []
    if not folded(one.name):
        reasons.append("nobody is named: write the name as on an identity card")
    if not one.codes:
        named = f"{one.vaccine!r} has" if one.vaccine else "the vaccine has"
        reasons.append(f"{named} no code: write one of CVX, ATC or SNOMED CT, such as cvx|208 or J07BN01")
    return reasons


def _days(one: Vaccination, today: date) -> list[str]:
    reasons = []
    if one.day > today:
        reasons.append(f"{one.day} has not come yet: certify what was given, on the day or later")
    if one.day < FIRST_DAY:
        reasons.append(f"{one.day} is too long ago: look at the year")
    if one.born > one.day:
        reasons.append(
            f"the birth date {one.born} is after the vaccination on {one.day}: perhaps they changed places"
        )
    elif one.day.year - one.born.year > YEARS_MAX:
        reasons.append(
            f"somebody born on {one.born} was older than {YEARS_MAX} on {one.day}: look at the years"
        )
    return reasons


def _doses(one: Vaccination) -> list[str]:
    if one.dose is None:
        return [] if one.doses is None else [f"which of {one.doses} doses? Write 1 of {one.doses}"]
    if not 1 <= one.dose <= DOSES_MAX or (one.doses is not None and not 1 <= one.doses <= DOSES_MAX):
        return [f"doses are counted from 1 to {DOSES_MAX}"]
    if one.doses is not None and one.dose > one.doses:
        return [f"there is no dose {one.dose} of {one.doses}: a booster is dose {one.dose} of {one.dose}"]
    return []


def _lengths(one: Vaccination) -> list[str]:
    texts = {
        "name": one.name,
        "vaccine": one.vaccine,
        "illnesses": ", ".join(one.illnesses),
        "product": one.product,
        "lot": one.lot,
        "place": one.place,
    }
    reasons = [
        f"the {what} has more than {TEXT_CHARS_MAX} characters"
        for what, text in texts.items()
        if len(text) > TEXT_CHARS_MAX
    ]
    return [*reasons, *([f"it has more than {CODES_MAX} codes"] if len(one.codes) > CODES_MAX else [])]
