"""Only valid doses are certified, whichever format reports them."""

import csv
import io
import json
from datetime import date

import pytest

from consilium.applications.vaccination import client
from consilium.applications.vaccination.formats import fhir, readers
from consilium.applications.vaccination.model import certificate, entry, fields
from consilium.applications.vaccination.tests.clinic import ada, clinic
from consilium.formats import strict, terminology
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields
from tests.conftest import test_data as test_data

TODAY = date(2023, 12, 1)
ROW = {"Name": "Ada Example", "DOB": "1985-03-02", "Date": "2023-11-14", "CVX": "208", "Dose": "2 of 2"}
HEADER = "MSH|^~\\&|EHR|CLINIC|IIS|STATE|20231114||VXU^V04^VXU_V04|1|P|2.5.1"
PATIENT = "PID|1||A1^^^CLINIC^MR||Old^Ada^^^^^M~Example^Ada^^^^^L||19850302|F"
RXA = {
    1: "0",
    2: "1",
    3: "202311141015-0500",
    5: "03^MMR^CVX",
    6: "0.5",
    9: "00",
    15: "K\\T\\1",
    16: "202311",
}


def table(*rows):
    text = io.StringIO()
    writer = csv.DictWriter(text, list(rows[0]))
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue().encode()


def resource(**changes):
    return {**json.loads(fhir.write(ada())), **changes}


def message(changes=(), *more):
    rxa = {**RXA, **dict(changes)}
    segment = "|".join(["RXA", *(rxa.get(number, "") for number in range(1, 23))])
    return "\r".join([HEADER, PATIENT, "ORC|RE||1", segment, *more, ""]).encode()


def read(document):
    """Return the only vaccination in a file or resource, or raise its refusal."""
    (one,) = readers.read(document if isinstance(document, bytes) else json.dumps(document).encode(), TODAY)
    if one.refusal:
        raise one.refusal
    entry.require_plausible(one.vaccination, TODAY)
    return one.vaccination


EXPIRED = "expired on 2023-10-31, and the dose was given on 2023-11-14"


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        (
            table({**ROW, "Completion Status": "Refused"}),
            "Completion Status: it is 'Refused': nothing was given",
        ),
        (table({**ROW, "Status": "Not Administered"}), "'Not Administered': nothing was given"),
        (table({**ROW, "Status": "PA"}), "partial"),
        (table({**ROW, "Status": "entered-in-error"}), "retracted"),
        (table({**ROW, "Status": "pending"}), "not known"),
        (table({**ROW, "Status": "Complete", "Validity": "Invalid"}), "Validity"),
        (table({**ROW, "Remark": "declined"}), "Remark"),
        (table({**ROW, "Outcome": "Refused by parent"}), "Outcome: .*nothing was given"),
        (table({**ROW, "Patient Refused?": "Y"}), "nothing was given"),
        (table({**ROW, "Lot": "REFUSED"}), "Lot: .*nothing was given"),
        (table({**ROW, "Dose": "0 mL"}), "nothing was given"),
        (table({**ROW, "Vaccine Exp. Date": "2023-10-31"}), EXPIRED),
        (table({**ROW, "Given": "No"}), "nothing was given"),
        (table({**ROW, "Refusal Reason": "Parental decision"}), "nothing was given"),
        (table({**ROW, "Subpotent": "Y"}), "subpotent"),
        (table({**ROW, "Action Code": "D"}), "retracted"),
        (table({**ROW, "Historical": "yes"}), "another provider"),
        (table({**ROW, "Amount": "0.0 mL"}), "nothing was given"),
        (table({**ROW, "Lot Expiration Date": "10/2023"}), EXPIRED),
        (table({**ROW, "Verfallsdatum": "31.10.23"}), EXPIRED),
        (table({**ROW, "Doses": "3"}), "another says 3"),
        (table({**ROW, "CVX": "03", "Dose": "2/1"}), "no dose 2 of 1"),
        (resource(status="entered-in-error"), "retracted"),
        (resource(status=None), "status: missing"),
        (resource(isSubpotent=True), "isSubpotent"),
        (resource(subpotentReason=[{"text": "cold chain"}]), "subpotentReason"),
        (resource(notGiven=True), "notGiven"),
        (resource(doseQuantity={"value": 0}), "nothing was given"),
        (resource(expirationDate="2023-10"), EXPIRED),
        (resource(modifierExtension=[{"url": "urn:example:void"}]), "modifier extension"),
        (resource(implicitRules="urn:example:rules"), "implicitRules"),
        (message({20: "RE"}), "RXA-20: it is 'RE': nothing was given"),
        (message({20: "NA"}), "nothing was given"),
        (message({20: "PA"}), "partial"),
        (message({18: "00^Parental decision^NIP002"}), "RXA-18"),
        (message({21: "D"}), "retracted"),
        (message({9: "01^Historical^NIP001"}), "another provider"),
        (message({16: "20231031"}), EXPIRED),
        (message({3: "202311"}), "RXA-3: '202311' is not a full date"),
        (message({5: "998^None^CVX"}), "RXA-5: CVX 998 is not a vaccine"),
        (message({}, "OBX|1|ID|59781-5^Validity^LN|1|N||||||F"), "invalid dose"),
        (message().replace(b"|P|", b"|T|"), "MSH-11"),
        (message().replace(b"VXU^", b"ADT^"), "HL7 v2 message of type 'ADT'"),
        (message().replace(b"Example^", b"Exam\rple^"), "line 3 is not a segment"),
        (b"MSH|^|", "MSH-2"),
        (b"%PDF-1.7", "a PDF"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_dose_is_refused_with_its_reason(document, reason):
    with pytest.raises(Refused, match=reason):
        read(document)


@pytest.mark.parametrize(
    "cells",
    [
        {"Status": "Completed", "Refused": "no", "Amount": "0.5", "Historical": "N"},
        {"Given": "yes"},
        {"Expiry": "2023-11-14"},
        {"Expiry": "Nov 2023"},
        {"Date": "2023-11-30", "Vaccination date": "2023-11-14"},
        {"Name": "Example", "Vorname": "Ada"},
    ],
)
def test_columns_that_confirm_a_dose_change_nothing(cells):
    assert read(table({**ROW, **cells})) == read(table(ROW))


def test_an_unknown_column_is_reported():
    with strict.collect() as notes:
        read(table({**ROW, "Nurse": "Lee"}))
    assert notes.lines == ["Not read: column Nurse"]


async def test_an_eu_booster_and_a_birth_year_are_certified_as_written():
    one = read(table({**ROW, "DOB": "1950", "Dose": "2/1"}))
    async with clinic() as care:
        issued = await client.certify(care.north, one)
    texts = issued.certificate.texts
    assert (texts["born"], texts["dose"], texts["complete"]) == ("1950", "2 of 1", "COVID-19")
    exported = fhir.write(certificate.vaccination_of(issued.certificate))
    assert json.loads(exported)["contained"][0]["birthDate"] == read(exported).birth_date == "1950"
    assert entry.identity_digest(one) != entry.identity_digest(read(table({**ROW, "DOB": "1950-01-01"})))


def test_a_combination_vaccine_is_complete_only_if_every_series_is():
    series = [{"doseNumberPositiveInt": 3, "seriesDosesPositiveInt": 3}, {"doseNumberString": "3/4"}]
    assert fields.texts_of(read(resource(protocolApplied=series)))["dose"] == "3 of 4"


def test_a_vxu_message_is_read():
    observations = ("OBX|1|NM|30973-2^Dose^LN|1|1||||||F", "OBX|2|NM|59782-3^Doses^LN|1|2||||||F")
    framed = b"FHS|^~\\&\rBHS|^~\\&\r\x0b" + message({}, *observations) + b"\x1c\rBTS|1\rFTS|1"
    one = read(framed)
    assert (one.name, one.birth_date, one.day, one.lot) == (
        "Ada Example",
        "1985-03-02",
        date(2023, 11, 14),
        "K&1",
    )
    assert (one.label, one.dose, one.doses) == ("Measles, Mumps, Rubella", 1, 2)
    assert read(message()).dose is None


def test_a_retraction_applies_to_the_other_versions_in_its_file():
    added, deleted, again = readers.read(message() + message({21: "D"}) + message({15: "K2"}), TODAY)
    assert "message 2, RXA 1 deletes this record" in str(added.refusal)
    assert (deleted.vaccination, again.vaccination.lot) == (None, "K2")
    versions = [resource(id="a", status="entered-in-error"), resource(id="a"), resource(id="b")]
    assert [bool(one.vaccination) for one in fhir.read(json.dumps(versions).encode())] == [False, False, True]


def test_an_update_to_not_administered_invalidates_the_earlier_message():
    added, _ = readers.read(message() + message({20: "NA", 21: "U"}), TODAY)
    assert "message 2, RXA 1 invalidates this record" in str(added.refusal)
    added, _ = readers.read(message() + message({21: "D"}).replace(b"|P|", b"|T|"), TODAY)
    assert added.vaccination


def test_an_ambiguous_column_heading_is_interpreted_from_the_columns_values():
    row = {"Patient": "40711", "First Name": "Ada", "Last Name": "Example", "DOB": "1985-03-02", "CVX": "03"}
    one = read(table({**row, "Date": "2023-11-14", "Dose": "0.5 mL", "Site": "Left Deltoid"}))
    assert (one.name, one.dose, one.place) == ("Ada Example", None, "")
    one = read(table({**ROW, "Dose": "1", "Dose Number": "2", "Site": "Left Bank Clinic"}))
    assert (one.dose, one.place) == (2, "Left Bank Clinic")


def test_a_patient_who_declines_to_state_a_race_is_still_vaccinated():
    assert read(
        table({**ROW, "Race": "Declined", "Ethnicity Refused": "Y", "Insurance": "Expired"})
    ).is_complete


NDC = {5: "99999-0123-01^MMR vaccine^NDC"}
MMR = "Measles, Mumps, Rubella"


def drugs(**fields):
    return terminology.Tables(
        [terminology.DrugTable("t", (terminology.Drug("ndc", "99999012301", **fields),))]
    )


@pytest.mark.parametrize("known", [drugs(atc=("J07BD52",)), drugs(ingredients=("cvx|03",))])
def test_a_drug_table_gives_the_vaccine_code_of_an_ndc(known):
    coding = {"system": "http://hl7.org/fhir/sid/ndc", "code": "99999-123-01"}
    for raw in (message(NDC), json.dumps(resource(vaccineCode={"coding": [coding]})).encode()):
        (one,) = readers.read(raw, TODAY, known)
        assert one.vaccination.label == MMR
    added, _ = readers.read(message(NDC) + message({**NDC, 21: "D"}), TODAY, known)
    assert added.vaccination is None


def test_an_ndc_without_a_drug_table_needs_one_vaccine_type():
    kind = "OBX|1|CE|30956-7^Vaccine type^LN|1|{}^^CVX||||||F"
    assert read(message(NDC, kind.format("03"))).label == MMR
    for observations in ((), (kind.format("107"), kind.format("45"))):
        with pytest.raises(Refused, match=r"RXA-5: 'NDC 99999-0123-01' .* load a drug table"):
            read(message(NDC, *observations))
    (antibody,) = readers.read(message(NDC), TODAY, drugs(atc=("J06BD08",)))
    assert "not a vaccine" in str(antibody.refusal)


def test_the_vaccination_readers_ignore_no_meaningful_field():
    row = {**ROW, "Lot": "K1", "Status": "completed", "Expiry": "2023-11-14", "Nurse": "Lee"}
    assert ignored_fields([row], lambda rows: read(table(*rows))) == set()
    document = resource(expirationDate="2023-11-14", isSubpotent=False, note=[{"text": "Fainted"}])
    assert ignored_fields(document, read) == set()
    rxa = {str(number): text for number, text in {**RXA, 3: "20231114", 16: "20231114", 20: "CP"}.items()}
    rxa |= {"5": "03", "13": "50", "21": "A"}
    ignored = ignored_fields(rxa, lambda one: read(message({int(key): text for key, text in one.items()})))
    # These are two counters, an amount that is not zero, a strength that a note names, and a later expiry.
    assert ignored == {"1", "2", "6", "13", "16"}


def test_a_message_reports_the_fields_that_were_not_read():
    with strict.collect() as notes:
        read(message({13: "50"}, "OBX|1|CE|31044-1^Reaction^LN|1|39579001||||||F"))
    assert notes.lines == ["Not read: OBX 31044-1", "Not read: RXA-13"]


def test_the_converter_shows_what_would_be_certified(tmp_path):
    path = tmp_path / "doses.csv"
    path.write_bytes(table({**ROW, "Status": "given"}, {**ROW, "Status": "refused"}))
    shown = readers.convert(path)
    assert [one["where"] for one in (*shown["vaccinations"], *shown["refused"])] == ["line 2", "line 3"]
    path.write_text("record_id,name,dob,date\n1,Ada,1985-03-02,2023-11-14\n")
    assert readers.convert(path) is None


def test_a_published_vxu_sample_is_parsed_correctly(test_data):
    one = read((test_data / "hl7v2/IZ_1_1.1_Admin_Child_Max_Message.hl7").read_bytes())
    assert (one.birth_date, one.day, one.label, one.lot) == (
        "2007-07-06",
        date(2012, 8, 14),
        "Influenza",
        "Z0860BB",
    )
