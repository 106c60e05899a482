"""Validate and normalise national patient identifiers.

Identifiers are compared only by a derived token (`client.crypto.tagging`), so "943 476 5919" and "943-476-5919"
must first become the same text. A scheme is a country and a type, such as `gb-nhs`; equal digits in two schemes
mean different people. Wrong check digits and placeholders are rejected before any lookup. Numbers that a family
shares (insurance cards, Australian Medicare cards) are not supported, because they do not identify a person.

Source of the check digits: python-stdnum 2, against which 56,000 random numbers were compared.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from consilium.ledger import codec
from consilium.ledger.errors import Refused

TEXT_CHARS_MAX: Final = 64
DIGITS_MIN: Final = 3
"""The minimum number of digits in a passport or identity card number. This rejects values such as "UNKNOWN"."""
PLACEHOLDER_DIGITS_MIN: Final = 7
"""An alphanumeric identifier with this many identical or consecutive digits is a placeholder."""

_SEPARATORS: Final = re.compile(r"[\s.\-/_\u2010-\u2015\u2212]+")
_SPACES: Final = re.compile(r"\s+")
_LETTERS_23: Final = "TRWAGMYFPDXBNJZSQVHLCKE"
_LETTERS_31: Final = "0123456789ABCDEFHJKLMNPRSTUVWXY"
_ODD_IT: Final = (
    1,
    0,
    5,
    7,
    9,
    13,
    15,
    17,
    19,
    21,
    2,
    4,
    18,
    20,
    11,
    3,
    6,
    8,
    12,
    14,
    16,
    10,
    22,
    25,
    24,
    23,
)
_LETTERS_NZ: Final = "ABCDEFGHJKLMNPQRSTUVWXYZ"
_COUNTING: Final = "01234567890123456789"
NEVER_ISSUED: Final = frozenset({"us-ssn:078051120", "us-ssn:219099999", "us-ssn:457555462"})
"""Numbers that appeared in advertisements and are widely used as placeholders."""


@dataclass(frozen=True, slots=True)
class OfficialNumber:
    """A validated, normalised national identifier. Its text is never displayed."""

    scheme: str
    text: str = field(repr=False)

    @property
    def encoded(self) -> bytes:
        """The canonical bytes to hash."""
        return codec.encode((self.scheme, self.text))


class Scheme(NamedTuple):
    """A scheme's description, pattern (without separators), check digit test and normalisation."""

    description: str
    pattern: str
    is_valid: Callable[[str], bool] = lambda text: True
    normalise: Callable[[str], str] = lambda text: text
    keeps_signs: bool = False
    """Whether hyphens are significant."""


def _digits(text: str) -> list[int]:
    return [int(char) for char in text]


def _weighted_sum(text: str, weights: tuple[int, ...]) -> int:
    return sum(digit * weight for digit, weight in zip(_digits(text), weights, strict=False))


def _passes_luhn_check(text: str) -> bool:
    products = [digit * (1 + index % 2) for index, digit in enumerate(reversed(_digits(text)))]
    return sum(product // 10 + product % 10 for product in products) % 10 == 0


def _is_valid_ssn(text: str) -> bool:
    # Numbers from 900 are accepted: they are taxpayer numbers (ITIN), which are entered in the same field.
    return text[:3] not in ("000", "666") and text[3:5] != "00" and text[5:] != "0000"


def _is_valid_nhs(text: str) -> bool:
    return _weighted_sum(text, (10, 9, 8, 7, 6, 5, 4, 3, 2, 1)) % 11 == 0


def _is_valid_pps(text: str) -> bool:
    second_letter_value = 0 if text[8:] in ("", "W") else 9 * (ord(text[8]) - 64)
    return (
        "WABCDEFGHIJKLMNOPQRSTUV"[(_weighted_sum(text[:7], (8, 7, 6, 5, 4, 3, 2)) + second_letter_value) % 23]
        == text[7]
    )


def _is_valid_kvnr(text: str) -> bool:
    digits = _digits(f"{ord(text[0]) - 64:02d}{text[1:9]}")
    products = [digit * (1 + index % 2) for index, digit in enumerate(digits)]
    return sum(product // 10 + product % 10 for product in products) % 10 == int(text[9])


def _is_valid_svnr(text: str) -> bool:
    return _weighted_sum(text, (3, 7, 9, 0, 5, 8, 4, 2, 1, 6)) % 11 == int(text[3])


def _is_valid_ean(text: str) -> bool:
    return _weighted_sum(text, (1, 3) * 6 + (1,)) % 10 == 0


def _is_valid_nir(text: str) -> bool:
    number = int(text[:13].replace("2A", "19").replace("2B", "18"))
    return len(text) == 13 or 97 - number % 97 == int(text[13:])


def _is_valid_dni(text: str) -> bool:
    number = text[:-1].translate(str.maketrans("XYZ", "012"))
    return _LETTERS_23[int(number) % 23] == text[-1]


def _is_valid_codice_fiscale(text: str) -> bool:
    total = 0
    for index, char in enumerate(text[:15]):
        char_value = int(char) if char.isdigit() else ord(char) - 65
        total += char_value if index % 2 else _ODD_IT[char_value]
    return chr(65 + total % 26) == text[15]


def _is_valid_bsn(text: str) -> bool:
    return _weighted_sum(text.zfill(9), (9, 8, 7, 6, 5, 4, 3, 2, -1)) % 11 == 0


def _is_valid_rrn(text: str) -> bool:
    return any(97 - int(century + text[:9]) % 97 == int(text[9:]) for century in ("", "2"))


def _is_valid_fnr(text: str) -> bool:
    first_remainder = _weighted_sum(text, (3, 7, 6, 1, 8, 9, 4, 5, 2, 1)) % 11
    return first_remainder == 0 and _weighted_sum(text, (5, 4, 3, 2, 7, 6, 5, 4, 3, 2, 1)) % 11 == 0


def _is_valid_hetu(text: str) -> bool:
    return _LETTERS_31[int(text[:6] + text[7:10]) % 31] == text[10]


def _is_valid_pesel(text: str) -> bool:
    return _weighted_sum(text, (1, 3, 7, 9, 1, 3, 7, 9, 1, 3, 1)) % 10 == 0


def _is_valid_cpf(text: str) -> bool:
    first_check_digit = _weighted_sum(text, (10, 9, 8, 7, 6, 5, 4, 3, 2)) * 10 % 11 % 10
    second_check_digit = _weighted_sum(text, (11, 10, 9, 8, 7, 6, 5, 4, 3, 2)) * 10 % 11 % 10
    return (first_check_digit, second_check_digit) == (int(text[9]), int(text[10]))


def _is_valid_nhi(text: str) -> bool:
    if not text[5:].isdigit():
        return True  # This is the format issued since 2019. Only the issuer checks its letter.
    letter_values = [_LETTERS_NZ.index(letter) + 1 for letter in text[:3]]
    weighted_sum = sum(
        digit * weight
        for digit, weight in zip([*letter_values, *_digits(text[3:6])], range(7, 1, -1), strict=True)
    )
    return weighted_sum % 11 != 0 and (11 - weighted_sum % 11) % 10 == int(text[6])


SCHEMES: Final[dict[str, Scheme]] = {
    "at-svnr": Scheme("Austria: social insurance number", r"[1-9]\d{9}", _is_valid_svnr),
    "au-ihi": Scheme("Australia: Individual Healthcare Identifier", r"800360\d{10}", _passes_luhn_check),
    "be-nn": Scheme("Belgium: national register number", r"\d{11}", _is_valid_rrn),
    "br-cpf": Scheme("Brazil: CPF", r"\d{11}", _is_valid_cpf),
    "ch-ahv": Scheme("Switzerland: AHV number", r"756\d{10}", _is_valid_ean),
    "de-kvnr": Scheme("Germany: health insurance number, permanent part", r"[A-Z]\d{9}", _is_valid_kvnr),
    "dk-cpr": Scheme("Denmark: CPR number", r"[0-3]\d[01]\d{7}"),
    "es-dni": Scheme(
        "Spain: DNI or NIE", r"(\d{7,8}|[XYZ]\d{7})[A-Z]", _is_valid_dni, lambda text: text.zfill(9)
    ),
    "fi-hetu": Scheme(
        "Finland: personal identity code", r"\d{6}[-+A-FU-Y]\d{3}[0-9A-Y]", _is_valid_hetu, keeps_signs=True
    ),
    "fr-nir": Scheme(
        "France: NIR, with or without its key",
        r"[1-478]\d{4}(\d\d|2[AB])\d{6}(\d\d)?",
        _is_valid_nir,
        lambda text: text[:13],
    ),
    "gb-chi": Scheme("Scotland: CHI number", r"[0-3]\d[01]\d{7}", _is_valid_nhs),
    "gb-nhs": Scheme("England, Wales, Isle of Man: NHS number", r"\d{10}", _is_valid_nhs),
    "ie-pps": Scheme("Ireland: PPS number", r"\d{7}[A-W][A-IW]?", _is_valid_pps),
    "it-cf": Scheme(
        "Italy: codice fiscale",
        r"[A-Z]{6}[0-9L-V]{2}[A-Z][0-9L-V]{2}[A-Z][0-9L-V]{3}[A-Z]",
        _is_valid_codice_fiscale,
    ),
    "nl-bsn": Scheme("Netherlands: BSN", r"\d{8,9}", _is_valid_bsn, lambda text: text.zfill(9)),
    "no-fnr": Scheme("Norway: national identity number", r"\d{11}", _is_valid_fnr),
    "nz-nhi": Scheme("New Zealand: NHI number", r"[A-HJ-NP-Z]{3}\d{2}(\d{2}|[A-HJ-NP-Z]{2})", _is_valid_nhi),
    "pl-pesel": Scheme("Poland: PESEL", r"\d{11}", _is_valid_pesel),
    "pt-sns": Scheme("Portugal: SNS user number", r"\d{9}"),
    "se-personnummer": Scheme(
        "Sweden: personal identity number with the century, twelve digits",
        r"(18|19|20)\d{10}",
        lambda text: _passes_luhn_check(text[2:]),
    ),
    "us-mbi": Scheme(
        "United States: Medicare Beneficiary Identifier",
        r"[1-9][AC-HJKMNP-RT-Y][0-9AC-HJKMNP-RT-Y]\d[AC-HJKMNP-RT-Y][0-9AC-HJKMNP-RT-Y]\d[AC-HJKMNP-RT-Y]{2}\d{2}",
    ),
    "us-ssn": Scheme("United States: Social Security number", r"\d{9}", _is_valid_ssn),
}
"""The supported schemes, by country and type."""
ANYWHERE: Final = {
    "national-id": Scheme("identity number of a country that is not listed", r"[A-Z0-9]{5,20}"),
    "passport": Scheme("passport, by the country that issued it", r"[A-Z0-9]{5,12}"),
}
"""Generic types that work with any country code: `ke-national-id`, `us-passport`."""

SYSTEMS: Final[dict[str, str]] = {
    "fhir.de/NamingSystem/gkv/kvid-10": "de-kvnr",
    "fhir.de/sid/gkv/kvid-10": "de-kvnr",
    "fhir.nhs.uk/Id/nhs-number": "gb-nhs",
    "fhir.nl/fhir/NamingSystem/bsn": "nl-bsn",
    "hl7.it/sid/codiceFiscale": "it-cf",
    "hl7.org/fhir/sid/us-mbi": "us-mbi",
    "hl7.org/fhir/sid/us-ssn": "us-ssn",
    "ns.electronichealth.net.au/id/hi/ihi/1.0": "au-ihi",
    "rnds.saude.gov.br/fhir/r4/NamingSystem/cpf": "br-cpf",
    "standards.digital.health.nz/ns/nhi-id": "nz-nhi",
    "1.2.208.176.1.2": "dk-cpr",
    "1.2.246.21": "fi-hetu",
    "1.2.250.1.213.1.4.8": "fr-nir",
    "1.2.40.0.10.1.4.3.1": "at-svnr",
    "1.2.752.129.2.1.3.1": "se-personnummer",
    "2.16.578.1.12.4.1.4.1": "no-fnr",
    "2.16.756.5.32": "ch-ahv",
    "2.16.840.1.113883.2.1.4.1": "gb-nhs",
    "2.16.840.1.113883.2.4.6.3": "nl-bsn",
    "2.16.840.1.113883.2.9.4.3.2": "it-cf",
    "2.16.840.1.113883.4.1": "us-ssn",
    "2.16.840.1.113883.4.927": "us-mbi",
}
"""Maps FHIR `Identifier.system` values, without `https://` or `urn:oid:`, to schemes."""


def official_number(scheme: str, written: str) -> OfficialNumber:
    """Validate and normalise a national identifier.

    Args:
        scheme: The scheme's name, such as `gb-nhs`.
        written: The identifier as entered. Error messages never include it.

    Raises:
        Refused: `patients.unknown_scheme`, `patients.bad_number` or `patients.placeholder`.
    """
    scheme_name = scheme.strip().lower()
    scheme_rules = SCHEMES.get(scheme_name)
    if scheme_rules is None and re.fullmatch(r"[a-z]{2}-.+", scheme_name):
        scheme_rules = ANYWHERE.get(scheme_name[3:])
    if scheme_rules is None:
        # If the user omitted the scheme, `name` holds the identifier itself and must not be shown.
        message_prefix = (
            f"{scheme_name!r}; supported schemes: "
            if re.fullmatch(r"[a-z-]{1,40}", scheme_name)
            else "supported schemes: "
        )
        raise Refused("patients.unknown_scheme", message_prefix + ", ".join(sorted(SCHEMES)))
    text = unicodedata.normalize("NFKC", written[: TEXT_CHARS_MAX + 1]).upper()
    text = (_SPACES if scheme_rules.keeps_signs else _SEPARATORS).sub("", text)
    if not text.isascii() or not re.fullmatch(scheme_rules.pattern, text):
        raise Refused(
            "patients.bad_number", f"{scheme_name} ({scheme_rules.description}): the format is wrong"
        )
    digits = re.sub(r"\D", "", text)
    is_mostly_digits = text.isdigit() or len(digits) >= PLACEHOLDER_DIGITS_MIN
    is_consecutive = digits in _COUNTING or digits[::-1] in _COUNTING
    if is_mostly_digits and (len(frozenset(digits)) < 2 or is_consecutive):
        raise Refused("patients.placeholder", scheme_name)
    if f"{scheme_name}:{text}" in NEVER_ISSUED or (scheme_name[3:] in ANYWHERE and len(digits) < DIGITS_MIN):
        raise Refused("patients.placeholder", scheme_name)
    if not scheme_rules.is_valid(text):
        raise Refused(
            "patients.bad_number", f"{scheme_name} ({scheme_rules.description}): its check digits are wrong"
        )
    return OfficialNumber(scheme_name, scheme_rules.normalise(text))


def number_of_identifier(system: str, value: str) -> OfficialNumber | None:
    """Return the national identifier in a FHIR Identifier, or None for other systems.

    Raises the same errors as `official_number`.
    """
    bare_system = re.sub(r"^(https?://|urn:oid:)", "", system.strip(), flags=re.IGNORECASE).rstrip("/")
    scheme = SYSTEMS.get(bare_system)
    return None if scheme is None else official_number(scheme, value)
