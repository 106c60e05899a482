"""A reader uses each field, knows that it is harmless, or reports it."""

from zoneinfo import ZoneInfo

import pytest

from consilium.formats import strict
from consilium.formats.fhir.strict import read_resource
from consilium.formats.recognition import refuse_other_formats
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields

ORDER = {
    "resourceType": "MedicationRequest",
    "id": "1",
    "status": "active",
    "dosageInstruction": [{"text": "one daily"}, {"text": "then two daily"}],
    "dispenseRequest": {"quantity": {"value": 30, "unit": "tablet"}},
    "requester": {"display": "Dr Lee"},
    "note": [{"text": "Call first."}],
}


def refusal(detail):
    return Refused("cli.bad_value", detail)


def read(resource, **options):
    with read_resource(resource, refusal, ["note"], **options) as order:
        amount = order["dispenseRequest"]["quantity"]["value"].number()
        return order["status"].word({"active"}), order["dosageInstruction"]["text"].text(), amount


def test_unread_fields_are_reported_once():
    shown = []
    with strict.collect(shown.append):
        read(ORDER), read(ORDER)
    assert shown == [
        "Not read: MedicationRequest.dosageInstruction[].text",
        "Not read: MedicationRequest.dispenseRequest.quantity.unit",
    ]


@pytest.mark.parametrize(
    ("change", "path"),
    [
        ({"doNotPerform": True}, "doNotPerform"),
        ({"intent": "proposal"}, "intent"),
        ({"implicitRules": "urn:x"}, "implicitRules"),
        ({"dispenseRequest": {"quantity": {"value": 1, "comparator": "<"}}}, "quantity.comparator"),
        ({"modifierExtension": [{"url": "urn:x"}]}, "modifierExtension"),
        (
            {"dosageInstruction": [{"modifierExtension": {"url": "urn:x"}}]},
            r"dosageInstruction\[0\].modifier",
        ),
    ],
)
def test_an_unread_modifier_is_refused(change, path):
    with pytest.raises(Refused, match=path):
        read(ORDER | change)


def test_neutral_and_understood_modifiers_are_accepted():
    changed = ORDER | {"doNotPerform": False, "modifierExtension": [{"url": "urn:x"}]}
    with strict.collect():
        assert read(changed, understood=["urn:x"]) == read(ORDER)


def test_a_blank_cell_is_not_reported_and_notes_are_bounded():
    with strict.collect() as notes:
        with strict.reading({"a": " ", "b\x1b": "1", "mg [dL]": "2"}, "row", ["mg [dL]"]):
            pass
        assert notes.lines == ["Not read: row.b "]
        for number in range(2 * strict.NOTES_MAX):
            strict.skipped(f"column {number}")
    assert notes.lines[strict.NOTES_MAX :] == [strict.MORE_NOTES]


def test_the_time_zone_falls_back_from_device_to_institution_to_computer(monkeypatch):
    monkeypatch.setenv("TZ", "America/Lima")
    tokyo, berlin = ZoneInfo("Asia/Tokyo"), ZoneInfo("Europe/Berlin")
    with strict.collect() as notes:
        assert strict.zone() == ZoneInfo("America/Lima")
        strict.use_institution_zone(berlin)
        assert (strict.zone(), strict.zone(tokyo)) == (berlin, tokyo)
    assert notes.lines[1:] == [
        "Times without a zone were read in Europe/Berlin, the institution's zone.",
        "Times without a zone were read in Asia/Tokyo, the device's zone.",
    ]


def test_the_mutation_helper_reports_only_fields_that_the_reader_ignores():
    assert ignored_fields(ORDER, read) == {"id", "requester.display", "note.text"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("ISA*00*   *00~\nGS*HC*A~\nST*837*0001~", "X12 837"),
        ("\r\nMSH|^~\\&|A", "HL7 v2"),
        ('<?xml version="1.0"?>\n<!-- x --><Message TransactionDomain="SCRIPT">', "NCPDP SCRIPT"),
        ('<?xml version="1.0"?>\n<!DOCTYPE HealthData [', "Apple Health"),
        ("<!DOCTYPE HTML>", "web page"),
    ],
)
def test_the_error_names_an_unsupported_format(text, name, encoding):
    with pytest.raises(Refused, match=name):
        refuse_other_formats(text.encode(encoding))


@pytest.mark.parametrize("data", [b"", b"{}", b"ISA,name\n", b'<Bundle xmlns="x">', b"MSH|^~\\&|A"])
def test_the_format_check_accepts_supported_and_unrecognised_formats(data):
    assert refuse_other_formats(data, ["hl7v2"]) is None
