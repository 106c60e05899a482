"""The details of a vaccination, and their validation.

    vaccination = Vaccination("Ada Example", born, day, "Comirnaty", (Code("cvx", "208"),), dose=2, doses=2)
    require_plausible(vaccination, today)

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
"""The disease whose dose number may exceed the series length. The EU's COVID-19 certificates write a booster after a
one-dose series as 2/1, 3/1 and so on.
"""

BirthPrecision = Literal["year", "month", "day"]

_DATE_CHARS: Final = {"year": 4, "month": 7, "day": 10}
_IDENTITY_TAG: Final = Tag("consilium/vaccination/same/1")
_WORD: Final = re.compile(r"[^\W_]+")
_UMLAUT_SPELLINGS: Final = (("ae", "a"), ("oe", "o"), ("ue", "u"))
"""Transliterated umlauts, which are normalised for comparison."""
_TITLES: Final = frozenset(("dr", "frau", "herr", "miss", "mr", "mrs", "ms", "prof"))


@dataclass(frozen=True, slots=True)
class PersonName:
    """The parts of a name, which a health card states separately. Both are empty if the source has only a full name."""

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
    def label(self) -> str:
        """The target diseases as text, or else the vaccine's name."""
        return ", ".join(self.illnesses) or self.vaccine


def precision_of(precision: str) -> BirthPrecision:
    """Convert a timestamp's precision to a birth date's precision. Anything finer than a day becomes `day`."""
    return "year" if precision == "year" else "month" if precision == "month" else "day"


def require_plausible(vaccination: Vaccination, today: date) -> None:
    """Raise `vaccination.bad_entry`, with every reason, if the details are incomplete or implausible.

    `today` is the latest date that has begun in any time zone.
    """
    reasons = [
        *_missing_field_problems(vaccination),
        *_date_problems(vaccination, today),
        *_dose_problems(vaccination),
        *_length_problems(vaccination),
    ]
    if reasons:
        raise BAD_ENTRY("; ".join(reasons))


def identity_digest(vaccination: Vaccination) -> Digest:
    """Return a 32-byte digest that identifies a vaccination by name, birth date, date and target diseases.

    The order, accents, case and titles of the name are ignored. So are the lot, product and dose, because
    correcting them does not make it a different vaccination.
    """
    diseases = next(filter(None, map(vaccines.against, vaccination.codes)), None) or (
        str(vaccination.codes[0]),
    )
    return _IDENTITY_TAG.digest(
        codec.encode(
            (
                name_words(vaccination.name),
                vaccination.birth_date,
                vaccination.day.isoformat(),
                list(diseases),
            )
        )
    )


def name_words(name: str) -> list[str]:
    """Normalise a person's name to a sorted list of words for comparison."""
    decomposed_name = unicodedata.normalize("NFKD", name.casefold())
    unaccented_name = "".join(char for char in decomposed_name if not unicodedata.combining(char))
    for spelling, letter in _UMLAUT_SPELLINGS:
        unaccented_name = unaccented_name.replace(spelling, letter)
    words = _WORD.findall(unaccented_name)
    return sorted(word for word in words if word not in _TITLES) or sorted(words)


# --- validation -------------------------------------------------------------------------------------------------------


def _missing_field_problems(vaccination: Vaccination) -> list[str]:
    reasons = []
    if not name_words(vaccination.name):
        reasons.append("the name is missing: write it as on an identity card")
    if not vaccination.codes:
        subject = f"{vaccination.vaccine!r} has" if vaccination.vaccine else "the vaccine has"
        reasons.append(f"{subject} no code: write one of CVX, ATC or SNOMED CT, such as cvx|208 or J07BN01")
    return reasons


def _date_problems(vaccination: Vaccination, today: date) -> list[str]:
    reasons = []
    if vaccination.day > today:
        reasons.append(f"{vaccination.day} is in the future: certify a vaccination only after it is given")
    if vaccination.day < FIRST_DAY:
        reasons.append(f"{vaccination.day} is too long ago: check the year")
    if vaccination.born > vaccination.day:
        reasons.append(
            f"the birth date {vaccination.birth_date} is after the vaccination on {vaccination.day}: "
            "the dates may be swapped"
        )
    elif vaccination.day.year - vaccination.born.year > YEARS_MAX:
        reasons.append(
            f"a person born on {vaccination.birth_date} would be older than {YEARS_MAX} on {vaccination.day}: "
            "check the years"
        )
    return reasons


def _dose_problems(vaccination: Vaccination) -> list[str]:
    if vaccination.dose is None:
        return (
            []
            if vaccination.doses is None
            else [f"which of {vaccination.doses} doses? Write 1 of {vaccination.doses}"]
        )
    if not 1 <= vaccination.dose <= DOSES_MAX or (
        vaccination.doses is not None and not 1 <= vaccination.doses <= DOSES_MAX
    ):
        return [f"doses are counted from 1 to {DOSES_MAX}"]
    is_eu_booster = vaccination.doses == 1 and BOOSTER_DISEASE in vaccination.illnesses
    if vaccination.doses is not None and vaccination.dose > vaccination.doses and not is_eu_booster:
        return [
            f"there is no dose {vaccination.dose} of {vaccination.doses}: "
            f"a booster is dose {vaccination.dose} of {vaccination.dose}"
        ]
    return []


def _length_problems(vaccination: Vaccination) -> list[str]:
    texts = {
        "name": vaccination.name,
        "vaccine": vaccination.vaccine,
        "illnesses": ", ".join(vaccination.illnesses),
        "product": vaccination.product,
        "lot": vaccination.lot,
        "place": vaccination.place,
    }
    reasons = [
        f"the {field_name} has more than {TEXT_CHARS_MAX} characters"
        for field_name, text in texts.items()
        if len(text) > TEXT_CHARS_MAX
    ]
    return [
        *reasons,
        *([f"it has more than {CODES_MAX} codes"] if len(vaccination.codes) > CODES_MAX else []),
    ]
