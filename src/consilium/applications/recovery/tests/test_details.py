"""The sex and the national number that reception registers and corrects."""

from datetime import date

import pytest

from consilium.appkit import RouteError
from consilium.applications.recovery.routes.details import Details, with_details
from consilium.formats.patient_numbers import numbers_of_patient

RECORD_NUMBER = {"system": "urn:oid:2.999.7.1", "value": "100"}
PATIENT = {"identifier": [RECORD_NUMBER], "gender": "unknown", "_gender": {"extension": []}}


def details(**fields):
    return Details(given="Edith", family="Brandvold", born=date(1944, 3, 2), **fields)


def test_a_correction_replaces_the_national_number_and_an_empty_field_keeps_it():
    registered = with_details(PATIENT, details(sex="female", national_number="536-22-8134"))
    corrected = with_details(registered, details(national_number="536 22 8143"))
    assert [number.text for number in numbers_of_patient(corrected)] == ["536228143"]
    assert (corrected["gender"], "_gender" in corrected) == ("female", False)
    assert RECORD_NUMBER in corrected["identifier"]
    assert with_details(corrected, details()) == corrected


@pytest.mark.parametrize("number", ["8143", "999-99-9999", "XXX-XX-8143"])
def test_an_incomplete_national_number_is_refused(number):
    with pytest.raises(RouteError) as raised:
        with_details(PATIENT, details(national_number=number))
    assert raised.value.field == "national_number"
