"""Results keep their value, unit, text, time, comments and relations."""

from __future__ import annotations

import base64

import pytest

from consilium.config.sections.gateway import Hl7Sender
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import PERSON, message, segment

PDF = b"%PDF-1.4\nan invented report\n%%EOF\n"


def obr(fields: dict[int, str] | None = None) -> str:
    return segment(
        "OBR", {1: "1", 3: "F1", 4: "51990-0^Panel^LN", 7: "202603100700", 25: "F", **(fields or {})}
    )


def obx(kind: str, value: str, fields: dict[int, str] | None = None) -> str:
    return segment("OBX", {1: "1", 2: kind, 3: "2823-3^Potassium^LN", 5: value, 11: "F", **(fields or {})})


def results(*segments: str, **header) -> Converted:
    return Converted(message("ORU^R01", *segments, **header))


def amount(value: float, unit: str = "mg/L", **more) -> dict:
    return {"value": value, **more, "unit": unit}


@pytest.mark.parametrize(
    ("kind", "written", "unit", "expected"),
    [
        ("NM", "1,4", "mg/L", {"valueQuantity": amount(1.4)}),
        ("NM", "0,250", "mg/L", {"valueQuantity": amount(0.25)}),
        ("NM", "1,250", "mg/L", {"valueString": "1,250 mg/L"}),
        ("NM", "1.250,5", "mg/L", {"valueString": "1.250,5 mg/L"}),
        ("NM", "-.5", "mg/L", {"valueQuantity": amount(-0.5)}),
        ("NM", "~5", "mg/L", {"valueString": "~5 mg/L"}),
        ("NM", "haemolysed", "", {"valueString": "haemolysed"}),
        ("ST", "<0.04", "mg/L", {"valueQuantity": amount(0.04, comparator="<")}),
        ("ST", "≥ 90", "mg/L", {"valueQuantity": amount(90, comparator=">=")}),
        ("ST", "0042", "", {"valueString": "0042"}),
        ("ST", "120/80", "mm[Hg]", {"valueString": "120/80 mm[Hg]"}),
        ("SN", ">^60", "mg/L", {"valueQuantity": amount(60, comparator=">")}),
        ("SN", "=^7", "mg/L", {"valueQuantity": amount(7)}),
        ("", "<=^7", "mg/L", {"valueQuantity": amount(7, comparator="<=")}),
        ("SN", "<>^7", "mg/L", {"valueString": "<>7 mg/L"}),
        ("SN", "^2^+", "", {"valueString": "2+"}),
        ("SN", "^1^^640", "", {"valueString": "1^^640"}),
        ("SN", "^10^-^20", "mg/L", {"valueRange": {"low": amount(10), "high": amount(20)}}),
        ("NR", "10^20", "mg/L", {"valueRange": {"low": amount(10), "high": amount(20)}}),
        (
            "SN",
            ">^1^:^640",
            "",
            {"valueRatio": {"numerator": {"value": 1, "comparator": ">"}, "denominator": {"value": 640}}},
        ),
        ("NM", "18", "10^9/L", {"valueQuantity": amount(18, "10^9/L")}),
        ("NM", "18", "x10\\S\\9/L", {"valueQuantity": amount(18, "x10^9/L")}),
        ("NM", "18", "x10^12/L^^L", {"valueQuantity": amount(18, "x10^12/L")}),
        ("NM", "58", "mL/min/1.73m^2", {"valueQuantity": amount(58, "mL/min/1.73m^2")}),
        ("NM", "72", "1/min^1/min^L", {"valueQuantity": amount(72, "1/min")}),
        ("DT", "20260310", "", {"valueDateTime": "2026-03-10"}),
        ("TM", "0730", "", {"valueTime": "07:30:00"}),
    ],
)
def test_a_value_keeps_its_meaning_and_unit(kind, written, unit, expected):
    found = results(obr(), obx(kind, written, {6: unit}))
    assert {
        name: one for name, one in found.one("Observation").items() if name.startswith("value")
    } == expected
    assert found.for_review == {}


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("Nodes 0\\12 clear. Margin POSITIVE", None),
        ("Nodes 0\\12 and 3\\4. See C:\\new\\scan", None),
        ("Salt & pepper, 10^5 CFU, a nodule of ~5 mm", None),
        ("Left | right: POSITIVE", None),
        ("a|b|c|d", None),
        ("One~Two\\.br\\Three\\X0D0A\\\\H\\Four\\N\\ \\F\\\\E\\", "One\nTwo\nThree\nFour |\\"),
    ],
)
def test_unescaped_delimiters_do_not_truncate_a_text(written, expected):
    found = results(obr(), obx("TX", written), f"NTE|1||{written}")
    observation = found.one("Observation")
    assert (observation["valueString"], observation["status"]) == (expected or written, "final")
    assert observation["note"] == [{"text": expected or written}]


def test_an_ampersand_in_a_name_is_preserved():
    found = results(obr({4: "TS^Type & screen^L"}), obx("CWE", "A^Group A & Rh positive^L"))
    assert found.one("DiagnosticReport")["code"]["text"] == "Type & screen"
    assert found.one("Observation")["valueCodeableConcept"]["text"] == "Group A & Rh positive"


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("G3^>10^5 CFU/mL^L", ">10^5 CFU/mL"),
        ("G3^10^5 CFU/mL^99LAB", "10^5 CFU/mL"),
        ("G3^Grade 10^99LAB", "Grade 10"),
    ],
)
def test_a_power_of_ten_in_a_name_is_preserved(written, expected):
    assert results(obr(), obx("CWE", written)).one("Observation")["valueCodeableConcept"]["text"] == expected


def test_repeated_values_become_components():
    components = results(obr(), obx("NM", "60~120", {6: "mg/L"})).one("Observation")["component"]
    assert [one["valueQuantity"] for one in components] == [amount(60), amount(120)]


def test_the_lines_of_a_text_are_one_result():
    lines = [obx("TX", text, {4: str(number)}) for number, text in enumerate(("Heart normal.", ""))]
    found = results(obr({24: "RAD"}), *lines, "OBX|3|TX|2823-3^Potassium^LN|2|Lungs cl", "ADD|ear.||||||F")
    assert found.one("Observation")["valueString"] == "Heart normal.\n\nLungs clear."
    assert found.one("Observation")["category"][0]["coding"][0]["code"] == "imaging"


def test_the_sections_of_a_narrative_become_the_report():
    found = results(obr(), obx("ST", "Three polyps.", {3: "&GDT"}), obx("ST", "Repeat.", {3: "18751-8&IMP"}))
    report = found.one("DiagnosticReport")
    assert base64.b64decode(report["presentedForm"][0]["data"]) == b"Three polyps.\nRepeat."
    assert report["conclusion"] == "Repeat."
    assert found.all("Observation") == []


@pytest.mark.parametrize(
    "values",
    [
        [f"^application^pdf^Base64^{base64.b64encode(PDF).decode()}"],
        [f"^PDF^Base64^{base64.b64encode(PDF).decode().rstrip('=')}"],
        [f"^^^Hex^{PDF.hex()}"],
        [f"^AP^PDF^Base64^{base64.b64encode(one).decode()}" for one in (PDF[:10], PDF[10:])],
        [f"^AP^PDF^Base64^{base64.b64encode(PDF).decode()[one]}" for one in (slice(13), slice(13, None))],
    ],
)
def test_a_file_becomes_the_presented_form(values):
    (form,) = results(obr(), *(obx("ED", one) for one in values)).one("DiagnosticReport")["presentedForm"]
    assert (form["contentType"], base64.b64decode(form["data"])) == ("application/pdf", PDF)


def test_a_damaged_file_goes_to_review():
    found = results(obr(), obx("ED", "^application^pdf^Base64^not*base64"))
    assert "presentedForm" not in found.one("DiagnosticReport")
    assert [*found.for_review] == ["OBX[1]"]


def test_comments_and_clinical_information_stay_with_the_results():
    found = results(
        "NTE|1||Fasting.",
        obr({13: "On warfarin"}),
        "NTE|1||Grossly haemolysed.",
        obx("NM", "7.2"),
        "NTE|1||Phoned.",
    )
    assert found.one("Observation")["note"] == [{"text": "Phoned."}, {"text": "Grossly haemolysed."}]
    assert found.one("Observation")["category"][0]["coding"][0]["code"] == "laboratory"
    report = found.one("DiagnosticReport")
    assert report["conclusion"] == "Grossly haemolysed."
    assert report["contained"][0]["note"] == [{"text": "On warfarin"}, {"text": "Fasting."}]
    assert found.for_review == {}


def organisms(found: Converted) -> dict[str, str]:
    tested = [one for one in found.all("Observation") if "derivedFrom" in one]
    return {
        found.at(one["derivedFrom"][0])["valueCodeableConcept"]["text"]: one["valueString"] for one in tested
    }


def test_a_susceptibility_belongs_to_its_organism():
    staph, coli = (
        obx("CWE", name, {3: "600-7^Blood culture^LN", 4: str(number)})
        for number, name in enumerate(("3092008^S. aureus^SCT", "112283007^E. coli^SCT"), 1)
    )

    def tested(result: str, sub_id: str = "") -> str:
        return obx("ST", result, {3: "18928-2^Gentamicin^LN", 4: sub_id, 8: result})

    def child(number: int, organism: str = "") -> str:
        return obr({3: f"C{number}", 26: f"600-7&Blood culture&LN^{number}^{organism}", 29: "^F1"})

    expected = {"S. aureus": "R", "E. coli": "S"}
    assert organisms(results(child(2), tested("S"), obr(), staph, coli, child(1), tested("R"))) == expected
    assert organisms(results(obr(), staph, coli, tested("R", "1.1"), tested("S", "2"))) == expected
    growth = obx("ST", "Moderate growth", {3: "600-7^Blood culture^LN", 4: "2"})
    by_filler = obr({3: "C2", 26: "600-7^2", 29: "F1^LAB"})
    assert organisms(results(obr(), coli, growth, by_filler, tested("S"))) == {"E. coli": "S"}
    alone = results(child(2, "E. coli"), tested("S")).one("Observation")
    assert alone["derivedFrom"] == [{"identifier": {"value": "F1"}, "display": "E. coli"}]
    assert [*results(child(2), tested("S")).for_review] == ["OBR[1]-26"]


def test_a_susceptibility_without_a_sub_id_is_linked_only_to_an_unambiguous_organism():
    staph, coli = (obx("CWE", name, {3: "600-7^Blood culture^LN"}) for name in ("1^S. aureus", "2^E. coli"))
    resistant, sensitive = (obx("ST", one, {3: "18928-2^Gentamicin^LN", 8: one}) for one in "RS")
    panel = {3: "F2", 4: "29576-6^Susceptibility panel^LN"}

    both = results(obr(), staph, resistant, coli, sensitive)
    assert (organisms(both), both.for_review) == ({"S. aureus": "R", "E. coli": "S"}, {})
    assert organisms(results(obr(), staph, obr(panel), resistant)) == {"S. aureus": "R"}
    two_orders = obr(), staph, obr({3: "F9"}), coli
    assert organisms(results(*two_orders, obr(panel | {29: "^F1"}), resistant)) == {"S. aureus": "R"}
    for unclear in ((obr(), staph, coli), (*two_orders, obr(panel)), (obr(panel),)):
        found = results(*unclear, resistant)
        assert (organisms(found), [*found.for_review.values()]) == ({}, ["18928-2^Gentamicin^LN"])
    assert results(obr(), obx("ST", "R", {3: "20507-0^Reagin Ab^LN"})).for_review == {}


def test_a_specimen_that_precedes_its_orders_is_linked_to_them():
    specimen = segment(
        "SPM", {1: "1", 2: "S1", 4: "119297000^Blood^SCT", 17: "202603100630", 24: "HEM^Haemolysed"}
    )
    orders = [
        part for number in "12" for part in (obr({3: number, 7: ""}), f"ORC|SC|P{number}", obx("NM", number))
    ]
    found = Converted(message("OUL^R22", specimen, *orders))
    assert found.one("Specimen")["condition"][0]["text"] == "Haemolysed"
    for number, report in enumerate(found.all("DiagnosticReport"), 1):
        observation = found.at(report["result"][0])
        assert [one["value"] for one in report["identifier"]] == [f"P{number}", str(number)]
        assert (observation["valueQuantity"]["value"], observation["effectiveDateTime"]) == (
            number,
            "2026-03-10T06:30:00+02:00",
        )
        assert found.at(observation["specimen"]) == found.one("Specimen")


def test_each_patient_of_a_message_gets_only_their_own_segments():
    other = segment("PID", {**PERSON, 3: "4712^^^KH^MR", 5: "Stone^Eva"})
    found = results(obr(), obx("NM", "4.1"), other, obr(), obx("NM", "6.8"))
    names = {
        found.at(one["subject"])["name"][0]["family"]: one["valueQuantity"]["value"]
        for one in found.all("Observation")
    }
    assert names == {"Müller": 4.1, "Stone": 6.8}
    first, second = found.originals
    assert (b"4.1" in first, b"Stone" in first, b"6.8" in first, b"4.1" in second) == (
        True,
        False,
        False,
        False,
    )


def test_a_missing_or_unknown_status_is_not_invented():
    found = results(obr({25: ""}), obx("NM", "4.1", {11: "Q"}), obx("NM", "", {3: "NA^Sodium", 11: "U"}))
    assert found.one("Observation")["status"] == found.one("DiagnosticReport")["status"] == "unknown"
    assert [*found.for_review] == ["OBX[1]-11", "OBX[2]"]


@pytest.mark.parametrize(
    ("collected", "sent", "sender", "institution", "expected"),
    [
        ("202601100700-0500", "202607100800+0200", "Europe/London", "", "2026-01-10T07:00:00-05:00"),
        ("202601100700", "202607100800+0200", "Europe/London", "Asia/Tokyo", "2026-01-10T07:00:00+00:00"),
        ("202607100700", "202607100800+0200", "", "Asia/Tokyo", "2026-07-10T07:00:00+02:00"),
        ("20260710070015.25", "202607100800", "", "Europe/Berlin", "2026-07-10T07:00:15.25+02:00"),
        ("202610250230", "202610250240+0100", "Europe/Berlin", "", "2026-10-25T02:30:00+01:00"),
        ("202610250230", "202610250240", "Europe/Berlin", "", "2026-10-25"),
        ("202607100700", "202607100800", "", "", "2026-07-10"),
        ("20260231", "202607100800", "", "", None),
    ],
)
def test_the_time_zone_comes_from_the_timestamp_profile_header_or_institution(
    collected, sent, sender, institution, expected
):
    profiles = SenderProfiles([Hl7Sender(application="LAB", time_zone=sender)], institution)
    found = Converted(message("ORU^R01", obr({7: collected}), obx("NM", "4.1"), sent=sent), profiles)
    assert found.one("Observation").get("effectiveDateTime") == expected
    assert found.for_review == ({} if "T" in (expected or "") else {"OBR[1]-7": collected})


@pytest.mark.parametrize(
    ("service", "category"),
    [
        ("71260^Thorax with contrast^C4", "imaging"),
        ("18748-4^Study^LN", "imaging"),
        ("R12^CT Abdomen^L", "imaging"),
        ("R13^Knee^L^24802-1^MR Knee^LN", "imaging"),
        ("E1^Transthoracic echocardiogram^L", "imaging"),
        ("E2^12 lead ECG^L", "procedure"),
        ("88305^Level IV^C4", None),
        ("P1^Surgical Pathology^L", None),
        ("M1^CT/NG by PCR^L", "laboratory"),
        ("71260^Potassium^L", "laboratory"),
        *(
            (f"R^{name}^L", "imaging")
            for name in ("CT-Thorax", "Abdomen CT", "ECHO", "CHEST 2 VIEWS", "Carotid Doppler")
        ),
        *(
            (f"L^{name}^L", "laboratory")
            for name in ("Creatinine before MRI", "HSV duplex PCR", "CT NAAT", "MR-proADM")
        ),
        *(
            (f"L^{name}^L", "laboratory")
            for name in ("DEXA suppression test", "Chemical pathology", "Echo virus IgM")
        ),
        ("MG^Magnesium^L", "laboratory"),
        ("B1^Blood smear, pathologist review^L", "laboratory"),
    ],
)
def test_the_order_decides_the_category_if_the_section_is_empty(service, category):
    observation = results(obr({4: service}), obx("NM", "7")).one("Observation")
    assert [concept["coding"][0]["code"] for concept in observation["category"] if "coding" in concept] == (
        [category] if category else []
    )
