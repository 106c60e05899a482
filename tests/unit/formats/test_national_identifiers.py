"""Official numbers: however people write them they are one text, and what is none is refused without repeating it."""

from __future__ import annotations

import pytest

from consilium.formats.national_identifiers import SCHEMES, SYSTEMS, number_of_identifier, official_number
from consilium.ledger.errors import Refused

WRITTEN = {
    "at-svnr": ("1237 010180", "1237010180"),
    "au-ihi": ("8003 6081 6669 0503", "8003608166690503"),
    "be-nn": ("85.07.30-033 28", "85073003328"),
    "br-cpf": ("390.533.447-05", "39053344705"),
    "ch-ahv": ("756.9217.0769.85", "7569217076985"),
    "de-kvnr": ("a123456780", "A123456780"),
    "dk-cpr": ("211062-5629", "2110625629"),
    "es-dni": ("54362315-k", "54362315K"),
    "fi-hetu": ("131052-308t", "131052-308T"),
    "fr-nir": ("2 55 08 14 168 025 38", "2550814168025"),
    "gb-nhs": ("943 476 5919", "9434765919"),
    "ie-pps": ("6433435f", "6433435F"),
    "it-cf": ("RSS MRA 85T10 A562S", "RSSMRA85T10A562S"),
    "nl-bsn": ("1112.22.333", "111222333"),
    "no-fnr": ("151086 95088", "15108695088"),
    "nz-nhi": ("zac 5361", "ZAC5361"),
    "pl-pesel": ("44051401359", "44051401359"),
    "se-personnummer": ("19640823\u20133234", "196408233234"),
    "us-mbi": ("1EG4-TE5-MK73", "1EG4TE5MK73"),
    "us-ssn": ("536\u00a022\u20118143", "536228143"),
    "us-passport": ("c01x00t47", "C01X00T47"),
    "ke-national-id": ("2345 6781", "23456781"),
}


@pytest.mark.parametrize("scheme", WRITTEN)
def test_different_spellings_normalise_to_the_same_identifier(scheme: str) -> None:
    written, text = WRITTEN[scheme]
    number = official_number(f" {scheme.upper()} ", written)
    assert (number.scheme, number.text) == (scheme, text)
    assert text not in repr(number)


def test_optional_digits_do_not_change_an_identifier() -> None:
    assert official_number("fr-nir", "2550814168025") == official_number("fr-nir", "255081416802538")
    assert official_number("es-dni", "5436231C") == official_number("es-dni", "05436231C")


@pytest.mark.parametrize(
    ("scheme", "written", "code"),
    [
        ("us-ssn", "000-00-0000", "patients.placeholder"),
        ("us-ssn", "999-99-9999", "patients.placeholder"),
        ("us-ssn", "123-45-6789", "patients.placeholder"),
        ("us-ssn", "078-05-1120", "patients.placeholder"),
        ("es-dni", "12345678Z", "patients.placeholder"),
        ("br-cpf", "111.111.111-11", "patients.placeholder"),
        ("us-passport", "UNKNOWN", "patients.placeholder"),
        ("us-ssn", "536-00-8143", "patients.bad_number"),
        ("us-ssn", "536-22-814", "patients.bad_number"),
        ("us-ssn", "536-22-8143 " * 99, "patients.bad_number"),
        ("us-ssn", "\u0665\u0663\u0666228143", "patients.bad_number"),
        ("gb-nhs", "943 476 5918", "patients.bad_number"),
        ("se-personnummer", "640823-3234", "patients.bad_number"),
        ("us-ssn", "", "patients.bad_number"),
        ("uk-nhs", "943 476 5919", "patients.unknown_scheme"),
        ("ssn", "536-22-8143", "patients.unknown_scheme"),
        ("", "", "patients.unknown_scheme"),
    ],
)
def test_an_invalid_identifier_is_rejected_without_being_echoed(scheme: str, written: str, code: str) -> None:
    with pytest.raises(Refused) as refused:
        official_number(scheme, written)
    assert refused.value.code == code
    assert not written or written.strip() not in refused.value.detail


def test_fhir_identifier_systems_map_to_schemes() -> None:
    assert set(SYSTEMS.values()) <= SCHEMES.keys()
    number = official_number("us-ssn", "536-22-8143")
    for system in (
        "http://hl7.org/fhir/sid/us-ssn",
        "https://hl7.org/fhir/sid/us-ssn/",
        "urn:oid:2.16.840.1.113883.4.1",
        "URN:OID:2.16.840.1.113883.4.1",
    ):
        assert number_of_identifier(system, "536228143") == number
    assert number_of_identifier("http://hospital.smarthealthit.org", "1") is None
