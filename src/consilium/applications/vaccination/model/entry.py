"""The details of a vaccination, and their validation.

    one = Vaccination("Ada Example", born, day, "Comirnaty", (Code("cvx", "208"),), dose=2, doses=2)
    require_sound(one, today)

Each error says what to write instead. Implausible details are rejected before signing, because even a briefly valid
certificate may already have been shown.
"""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass
from datetime import date
from typing import Final, Literal

from consilium.applications.vaccination.errors import BAD_ENTRY
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.vaccines import Code
from consilium.ledger.api import Digest, Tag, codec

TEXT_CHARS_MAX: Final = 120
"""The maximum length of a text field, so that the certificate fits in QR codes."""
CODES_MAX: Final = 4
DOSES_MAX: Final = 50
YEARS_MAX: Final = 130
"""The maximum plausible age."""
FIRST_DAY: Final = date(1900, 1, 1)
BOOSTER_DISEASE: Final = "COVID-19"
"""The EU's COVID-19 certificates write a booster after a one-dose series as 2/1, 3/1 and so on."""

BirthPrecision = Literal["year", "month", "day"]

_DATE_CHARS: Final = {"year": 4, "month": 7, "day": 10}
_SAME: Final = Tag("consilium/vaccination/same/1")
_WORD: Final = re.compile(r"[^\W_]+")
_SPELLED: Final = (("ae", "a"), ("oe", "o"), ("ue", "u"))
"""Transliterated umlauts, which are normalised for comparison."""
_TITLES: Final = frozenset(("dr", "frau", "herr", "miss", "mr", "mrs", "ms", "prof"))


@dataclass(frozen=True, slots=True)
class PersonName:
    """The parts of a name, which a health card states separately. Both are empty if the source has only a text."""

    family: str = ""
    given: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Vaccination:
    """A patient's vaccination. `against` lists any stated target diseases, and `dose` is its number out of `doses`.

    If only the year or month of birth is known, `born` is its first day, and `born_precision` says so.
    """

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
    born_precision: BirthPrecision = "day"

    @property
    def birth_date(self) -> str:
        """The birth date as far as it is known: `1950`, `1950-03` or `1950-03-02`."""
        return self.born.isoformat()[: _DATE_CHARS[self.born_precision]]

    @property
    def illnesses(self) -> tuple[str, ...]:
        """The target diseases from the vaccine's code, or else as stated. Empty if unknown."""
        return next(filter(None, map(vaccines.against, self.codes)), self.against)

    @property
    def is_complete(self) -> bool | None:
        """Whether this is the last dose of the series or a booster, or None if the series length is unknown."""
        return None if self.doses is None or self.dose is None else self.dose >= self.doses

    @property
    def about(self) -> str:
        """The target diseases as text, or else the vaccine's name."""
        return ", ".join(self.illnesses) or self.vaccine


def precision_of(precision: str) -> BirthPrecision:
    """Return the precision of a birth date for that of a timestamp, which may include a time of day."""
    return "year" if precision == "year" else "month" if precision == "month" else "day"


def require_plausible(one: Vaccination, today: date) -> None:
    """Raise `vaccination.bad_entry`, with every reason, if the details are incomplete or implausible.

    `today` is the latest date that has begun in any time zone.
    """
    reasons = [*_missing(one), *_days(one, today), *_doses(one), *_lengths(one)]
    if reasons:
        raise BAD_ENTRY("; ".join(reasons))


def identity_digest(one: Vaccination) -> Digest:
    """Return a 32-byte digest that identifies a vaccination by name, birth date, date and target diseases.

    The order, accents, case and titles of the name are ignored. So are the lot, product and dose, because
    correcting them does not make it a different vaccination.
    """
    known = next(filter(None, map(vaccines.against, one.codes)), None) or (str(one.codes[0]),)
    return _SAME.digest(codec.encode((folded(one.name), one.birth_date, one.day.isoformat(), list(known))))


def folded(name: str) -> list[str]:
    """Normalise a person's name to a sorted list of words for comparison."""
    parted = unicodedata.normalize("NFKD", name.casefold())
    plain = "".join(one for one in parted if not unicodedata.combining(one))
    for spelled, letter in _SPELLED:
        plain = plain.replace(spelled, letter)
    words = _WORD.findall(plain)
    return sorted(one for one in words if one not in _TITLES) or sorted(words)


# --- validation -------------------------------------------------------------------------------------------------------


def _missing(one: Vaccination) -> list[str]:
    reasons = []
    if not folded(one.name):
        reasons.append("the name is missing: write it as on an identity card")
    if not one.codes:
        named = f"{one.vaccine!r} has" if one.vaccine else "the vaccine has"
        reasons.append(f"{named} no code: write one of CVX, ATC or SNOMED CT, such as cvx|208 or J07BN01")
    return reasons


def _days(one: Vaccination, today: date) -> list[str]:
    reasons = []
    if one.day > today:
        reasons.append(f"{one.day} is in the future: certify a vaccination only after it is given")
    if one.day < FIRST_DAY:
        reasons.append(f"{one.day} is too long ago: check the year")
    if one.born > one.day:
        reasons.append(
            f"the birth date {one.birth_date} is after the vaccination on {one.day}: the dates may be swapped"
        )
    elif one.day.year - one.born.year > YEARS_MAX:
        reasons.append(
            f"a person born on {one.birth_date} would be older than {YEARS_MAX} on {one.day}: check the years"
        )
    return reasons


def _doses(one: Vaccination) -> list[str]:
    if one.dose is None:
        return [] if one.doses is None else [f"which of {one.doses} doses? Write 1 of {one.doses}"]
    if not 1 <= one.dose <= DOSES_MAX or (one.doses is not None and not 1 <= one.doses <= DOSES_MAX):
        return [f"doses are counted from 1 to {DOSES_MAX}"]
    is_eu_booster = one.doses == 1 and BOOSTER_DISEASE in one.illnesses
    if one.doses is not None and one.dose > one.doses and not is_eu_booster:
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
