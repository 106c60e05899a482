"""The bounded description of a person that members exchange to find a shared patient.

The fields keep their original spelling, so that a reviewer can read them. A description may come from another member,
so a function may assume only the limits that decoding enforces. For example, `birth_date` may not be a date.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final, Literal, cast

import msgspec

from consilium.formats.national_identifiers import OfficialNumber
from consilium.formats.patient_numbers import UNSTATED, numbers_of_patient
from consilium.formats.person_matching import normalisation
from consilium.formats.person_matching.names import generation_of, is_generation
from consilium.formats.person_matching.scoring import birth_order_of, comparable_words, sex_of

DEMOGRAPHICS_BYTES_MAX: Final = 1536
"""The largest MessagePack encoding of a description that this package makes."""
NAMES_MAX: Final = 4
ADDRESSES_MAX: Final = 3
LINES_MAX: Final = 2
TELEPHONES_MAX: Final = 3
NUMBERS_MAX: Final = 3
BIRTH_ORDER_MAX: Final = 9
TEXT_BYTES_MAX: Final = 64
CITY_BYTES_MAX: Final = 40
CODE_BYTES_MAX: Final = 24
"""The limit of a postal code, a telephone number, a national number and the name of its scheme."""
ELEMENTS_READ_MAX: Final = 16
"""The most names, addresses or telephones that are read from one Patient."""

_SUFFIXES: Final = ("", "Sr", "Jr", "III", "IV")
_Text = Annotated[str, msgspec.Meta(max_length=TEXT_BYTES_MAX)]
_Code = Annotated[str, msgspec.Meta(max_length=CODE_BYTES_MAX)]
Sex = Literal["", "female", "male", "other"]


class PersonName(msgspec.Struct, frozen=True, array_like=True):
    """One name. `given` includes the middle names, and a former family name may have no given name."""

    given: _Text = ""
    family: _Text = ""
    is_former: bool = False


class Address(msgspec.Struct, frozen=True, array_like=True):
    """One postal address."""

    lines: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=LINES_MAX)] = ()
    city: Annotated[str, msgspec.Meta(max_length=CITY_BYTES_MAX)] = ""
    postal_code: _Code = ""
    is_former: bool = False


class NationalNumber(msgspec.Struct, frozen=True, array_like=True):
    """A normalised national number and its scheme, such as `us-ssn`."""

    scheme: _Code = ""
    text: _Code = ""

    def is_comparable_to(self, other: NationalNumber) -> bool:
        """Return whether two numbers may be of one scheme, so that a person should have only one of them."""
        if not (self.text and other.text):
            return False
        if UNSTATED in (self.scheme, other.scheme):
            return len(self.text) == len(other.text)
        return self.scheme == other.scheme

    def __repr__(self) -> str:
        return f"NationalNumber({self.scheme!r})"


class Demographics(msgspec.Struct, frozen=True):
    """A description of a person. Current names and addresses come before former ones."""

    names: Annotated[tuple[PersonName, ...], msgspec.Meta(max_length=NAMES_MAX)] = ()
    birth_date: Annotated[str, msgspec.Meta(max_length=10)] = ""
    """An ISO date, which may lack its day or its month and day."""
    sex: Sex = ""
    birth_order: Annotated[int, msgspec.Meta(ge=0, le=BIRTH_ORDER_MAX)] = 0
    is_multiple_birth: bool = False
    suffix: Annotated[int, msgspec.Meta(ge=0, le=len(_SUFFIXES) - 1)] = 0
    """The generation: 1 for Sr, 2 for Jr or II, 3 for III, 4 for IV, and 0 if it is unknown."""
    addresses: Annotated[tuple[Address, ...], msgspec.Meta(max_length=ADDRESSES_MAX)] = ()
    telephones: Annotated[tuple[_Code, ...], msgspec.Meta(max_length=TELEPHONES_MAX)] = ()
    numbers: Annotated[tuple[NationalNumber, ...], msgspec.Meta(max_length=NUMBERS_MAX)] = ()


def demographics_of(patient: Mapping[str, Any]) -> Demographics:
    """Describe a valid FHIR Patient, without its placeholders and invalid numbers.

    A name such as "Baby Girl" or "Jane Doe" stays if it is the only one, because it must veto an automatic link.
    """
    birth_order = birth_order_of(patient)
    return bounded(
        Demographics(
            names=_names(patient),
            birth_date="-".join(normalisation.date_parts(str(patient.get("birthDate", "")))),
            sex=cast("Sex", sex_of(patient)),
            birth_order=birth_order if 0 < birth_order <= BIRTH_ORDER_MAX else 0,
            is_multiple_birth=birth_order > 1 or patient.get("multipleBirthBoolean") is True,
            suffix=generation_of(patient),
            addresses=tuple(filter(None, map(_address, _current_first(patient, "address")))),
            telephones=tuple(
                contact["value"]
                for contact in _current_first(patient, "telecom")
                if contact.get("system") in (None, "phone", "sms")
                and normalisation.telephone_digits(contact.get("value") or "")
            ),
            numbers=tuple(
                NationalNumber(number.scheme, number.text) for number in numbers_of_patient(patient)
            ),
        )
    )


def demographics_of_number(number: OfficialNumber) -> Demographics:
    """Describe a person by one number alone, such as the number that she gives at reception."""
    return bounded(Demographics(numbers=(NationalNumber(number.scheme, number.text),)))


def bounded(demographics: Demographics) -> Demographics:
    """Remove repeated values, and shorten the rest so that the encoding fits `DEMOGRAPHICS_BYTES_MAX`."""
    names: dict[tuple[tuple[str, ...], ...], PersonName] = {}
    for name in sorted(demographics.names, key=lambda name: name.is_former):
        given, family = _clipped(name.given, TEXT_BYTES_MAX), _clipped(name.family, TEXT_BYTES_MAX)
        given_words, family_words = comparable_words(given), comparable_words(family)
        if given_words or (family_words and all(family_words != known for _, known in names)):
            names.setdefault((given_words, family_words), PersonName(given, family, name.is_former))
    addresses: dict[tuple[str, ...], Address] = {}
    for address in sorted(demographics.addresses, key=lambda address: address.is_former):
        lines = tuple(_clipped(line, TEXT_BYTES_MAX) for line in address.lines[:LINES_MAX])
        city, code = _clipped(address.city, CITY_BYTES_MAX), _clipped(address.postal_code, CODE_BYTES_MAX)
        spelling = tuple(map(normalisation.compact, (*lines, city, code)))
        addresses.setdefault(spelling, Address(lines, city, code, address.is_former))
    telephones: dict[str, str] = {}
    for telephone in demographics.telephones:
        clipped_telephone = _clipped(telephone, CODE_BYTES_MAX)
        if digits := normalisation.telephone_digits(clipped_telephone):
            telephones.setdefault(digits, clipped_telephone)
    stated_texts = {number.text for number in demographics.numbers if number.scheme != UNSTATED}
    numbers = dict.fromkeys(
        NationalNumber(_clipped(number.scheme, CODE_BYTES_MAX), _clipped(number.text, CODE_BYTES_MAX))
        for number in demographics.numbers
        if number.scheme != UNSTATED or number.text not in stated_texts
    )
    return msgspec.structs.replace(
        demographics,
        names=tuple(names.values())[:NAMES_MAX],
        birth_date="-".join(normalisation.date_parts(demographics.birth_date)),
        addresses=tuple(addresses.values())[:ADDRESSES_MAX],
        telephones=tuple(telephones.values())[:TELEPHONES_MAX],
        numbers=tuple(numbers)[:NUMBERS_MAX],
    )


def describe(demographics: Demographics) -> dict[str, str]:
    """Return display text by label, for the elements that are known. A number shows its last four characters."""
    current_names = [name for name in demographics.names if not name.is_former]
    current_addresses = [address for address in demographics.addresses if not address.is_former]
    suffix = _SUFFIXES[demographics.suffix]
    texts = {
        "name": _joined(" ", (_name_text(name, suffix) for name in current_names[:1])),
        "other names": _joined(
            "; ", (_name_text(name) for name in demographics.names if name not in current_names[:1])
        ),
        "birth date": "-".join(normalisation.date_parts(demographics.birth_date)),
        "sex": demographics.sex,
        "birth order": str(demographics.birth_order or ""),
        "address": _joined("; ", map(_address_text, current_addresses)),
        "former address": _joined(
            "; ", (_address_text(address) for address in demographics.addresses if address.is_former)
        ),
        "telephone": _joined(", ", demographics.telephones),
        "number": _joined(", ", map(_number_text, demographics.numbers)),
    }
    return {label: _printable(text) for label, text in texts.items() if text}


def _name_text(name: PersonName, suffix: str = "") -> str:
    has_suffix = any(is_generation(word) for word in f"{name.given} {name.family}".split()[1:])
    return _joined(" ", (name.given, name.family, "" if has_suffix else suffix))


def _number_text(number: NationalNumber) -> str:
    return _joined(" ", ("" if number.scheme == UNSTATED else number.scheme, f"ending in {number.text[-4:]}"))


def _address_text(address: Address) -> str:
    return _joined(", ", (*address.lines, address.city, address.postal_code))


def _joined(separator: str, texts: Iterable[str]) -> str:
    return separator.join(filter(None, texts))


def _printable(text: str) -> str:
    """Remove control characters, with which a sender could disguise a text on a reviewer's screen."""
    return "".join(filter(str.isprintable, " ".join(text.split())))


def _clipped(text: str, bytes_max: int) -> str:
    return _printable(text[: 2 * bytes_max]).encode()[:bytes_max].decode(errors="ignore").strip()


def _is_former(element: Mapping[str, Any]) -> bool:
    return element.get("use") in ("old", "maiden") or "end" in element.get("period", {})


def _current_first(patient: Mapping[str, Any], element_name: str) -> list[Mapping[str, Any]]:
    return sorted(
        patient.get(element_name, [])[:ELEMENTS_READ_MAX],
        key=lambda element: (_is_former(element), element.get("use") not in ("official", "home", None)),
    )


def _names(patient: Mapping[str, Any]) -> tuple[PersonName, ...]:
    real_names, placeholders = [], []
    for human_name in _current_first(patient, "name"):
        given, family = (_clipped(part, TEXT_BYTES_MAX) for part in _name_parts(human_name))
        given, family = (part if comparable_words(part) else "" for part in (given, family))
        if not (given or family):
            continue
        name = PersonName(given, family, _is_former(human_name))
        if human_name.get("use") == "anonymous":
            placeholders.append(PersonName("", normalisation.UNIDENTIFIED, name.is_former))
        elif normalisation.is_placeholder_name(given, family):
            placeholders.append(name)
        else:
            real_names.append(name)
    if any(name.given and not name.is_former for name in real_names):
        return tuple(real_names)
    return (*(name for name in placeholders[:1] if not name.is_former), *real_names)


def _name_parts(human_name: Mapping[str, Any]) -> tuple[str, str]:
    """Return the given and family names of a HumanName, which may have only a text such as "Lund, Ava"."""
    given, family = _joined(" ", human_name.get("given", [])), human_name.get("family") or ""
    if given or family:
        return given, family
    text = (human_name.get("text") or "")[: 4 * TEXT_BYTES_MAX]
    family, comma, given = text.partition(",")
    if comma and not is_generation(given):
        return given, family
    words = re.findall(r"[^\s,]+", text)
    family_start = -2 if len(words) > 2 and is_generation(words[-1]) else -1
    return " ".join(words[:family_start]), " ".join(words[family_start:])


def _address(address: Mapping[str, Any]) -> Address | None:
    written_lines = address.get("line") or (address.get("text") or "").split(",")
    lines = [line for line in written_lines[:ELEMENTS_READ_MAX] if line and normalisation.is_real_place(line)]
    city, code = address.get("city") or "", address.get("postalCode") or ""
    code = code if normalisation.postal_code(code) else ""
    if not (lines or code):
        return None
    return Address(tuple(lines), city if normalisation.is_real_place(city) else "", code, _is_former(address))
