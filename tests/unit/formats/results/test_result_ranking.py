"""One function ranks a result, whatever the spelling of its flag, the format of its message and its unit."""

import json
from pathlib import Path

import pytest

from consilium.config.loader import load_config
from consilium.config.result_rules import result_rules_of
from consilium.config.sections.gateway import Hl7Sender
from consilium.formats.results.flags import NAMES, flag_of
from consilium.formats.results.ranking import may_need_person, rank, raw_needs_person
from consilium.gateway.protocols.bulk.summary.results import flag_text, ranked_by
from consilium.ingest.matching.fingerprints import parse
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ledger.errors import Refused
from tests.support.clinical_vectors import FLAGS
from tests.unit.ingest.readers.hl7v2.converting import Converted

EXAMPLE_LIMITS = (Path(__file__).parents[4] / "deploy" / "critical-limits.toml").read_text()
ADULT, NEWBORN = "1961-04-12", "2026-01-01"


def rules_from(folder, settings):
    (folder / "consilium.toml").write_text(settings)
    return result_rules_of(load_config(folder / "consilium.toml", {}))


def measured(code, value, unit="", **elements):
    quantity = (
        {"valueString": value}
        if isinstance(value, str)
        else {"valueQuantity": {"value": value, "unit": unit}}
    )
    return {
        "code": {"coding": [{"code": code}]},
        "effectiveDateTime": "2026-01-01T09:00:00Z",
        **quantity,
        **elements,
    }


def converted(obx, sender="LAB"):
    segments = [
        f"MSH|^~\\&|{sender}|North|CONSILIUM|North|20260101120000+0000||ORU^R01|1|P|2.5.1",
        "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F",
        "OBR|1||F1|24326-1^Panel^LN|||20260101090000+0000||||||||||||||||||F",
        obx,
    ]
    profiles = [Hl7Sender(application="OWN", flags=[">=HH", "ch=H"]), Hl7Sender(flags=["OK=N", "CH=A"])]
    return Converted("\r".join(segments), SenderProfiles(profiles))


@pytest.mark.parametrize("row", FLAGS, ids=lambda row: json.dumps(row["concept"]))
def test_a_flag_has_the_same_rank_on_a_result_a_component_and_a_contained_result(row):
    flagged = {"interpretation": [row["concept"]]}
    assert (flag_of(row["concept"]), rank(flagged).level) == (row["flag"], row["level"])
    for result in (flagged, {"component": [{}, flagged]}, {"contained": [{"component": [flagged]}]}):
        needs_person = row["level"] in ("critical", "unclear")
        assert rank(result).needs_person == needs_person
        assert may_need_person("Observation", json.dumps(result).encode()) == needs_person


def test_each_standard_flag_is_known_by_its_code_and_critical_ones_by_their_names():
    assert [flag_of({"coding": [{"code": flag}]}) for flag in NAMES] == list(NAMES)
    assert [flag_of({"text": NAMES[flag]}) for flag in ("HH", "LL", "AA")] == ["HH", "LL", "AA"]


@pytest.mark.parametrize(
    ("sender", "flag", "expected"),
    [
        *(
            ("LAB", flag, ("critical", "HH"))
            for flag in ("hh", "H~HH", "PH", "H*", "H^Critical high", "H^^^HH")
        ),
        *(("LAB", flag, ("critical", "AA")) for flag in ("CRIT", "Panic", "C^Critical^L", "N~kritisch")),
        ("LAB", "N~XQ", ("unclear", "XQ")),
        ("LAB", "^^^XQ", ("unclear", "XQ")),
        ("LAB", ">", ("unclear", ">")),
        ("LAB", "OK", ("normal", "N")),
        ("OWN", ">", ("critical", "HH")),
        ("OWN", "CH^Corrected high", ("abnormal", "H")),
    ],
)
def test_obx_8_is_read_with_its_senders_profile(sender, flag, expected):
    message = converted(f"OBX|1|NM|2823-3^Potassium^LN||7.3|mmol/L^^UCUM||{flag}|||F", sender)
    assert (rank(message.one("Observation")), message.for_review) == (expected, {})


@pytest.mark.parametrize(("flag", "level"), [("AA", "critical"), ("XQ", "unclear"), ("N", "unflagged")])
def test_the_flag_of_a_reports_text_ranks_the_report(flag, level):
    report = converted(f"OBX|1|TX|36643-5&IMP^Chest X-ray^LN||Tension pneumothorax|||{flag}|||F").one(
        "DiagnosticReport"
    )
    assert rank(report).level == level
    assert raw_needs_person("DiagnosticReport", json.dumps(report).encode()) == (level != "unflagged")


def test_the_operator_maps_the_flags_of_a_code_system(tmp_path):
    rules = rules_from(tmp_path, '[intake]\nresult_flags = ["urn:lab|X=LL", "fine=N"]')
    concepts = [{"coding": [{"system": system, "code": "X"}]} for system in ("urn:lab", "urn:other")]
    levels = [rank({"interpretation": [concept]}, rules).level for concept in (*concepts, {"text": "Fine"})]
    assert levels == ["critical", "unclear", "normal"]


@pytest.mark.parametrize(
    ("result", "birth_date", "flag"),
    [
        (measured("2823-3", 6.5, "mmol/L", interpretation=[{"text": "N"}]), ADULT, "above-limit"),
        (measured("2823-3", 6.4, "mmol/l"), ADULT, ""),
        (measured("2823-3", ">9,0 mmol/L"), ADULT, "above-limit"),
        (measured("2823-3", ">6.0 mmol/L"), ADULT, "not-comparable"),
        (measured("2823-3", 7.2), ADULT, "not-comparable"),
        (measured("2823-3", "haemolysed"), ADULT, ""),
        (measured("2823-3", "2+ haemolysis"), ADULT, ""),
        *(
            (measured("2823-3", written_value), ADULT, "above-limit")
            for written_value in ("7.2mmol/L", "7.2* (checked) mmol/L", "≥9 mmol/L", "K+ is >6.5 mmol/L.")
        ),
        (measured("2345-7", "1,200 mg/dL"), ADULT, "not-comparable"),
        (measured("2823-3", 4.1, referenceRange=[{"text": "3.5-5.1"}]), ADULT, ""),
        (measured("2823-3", 5.2, referenceRange=[{"text": "3.5-5.1"}]), ADULT, "not-comparable"),
        (measured("2345-7", 45, "mg/dL"), ADULT, "below-limit"),
        (measured("2345-7", 45, "mg/dL"), NEWBORN, ""),
        (measured("2345-7", 45, "mg/dL"), "", "below-limit"),
        (measured("1975-2", 16, "mg/dL"), ADULT, ""),
        (measured("1975-2", 16, "mg/dL"), NEWBORN, "above-limit"),
        (measured("6301-6", 7.8, "{INR}"), ADULT, "above-limit"),
        ({"component": [measured("2951-2", 118, "mmol/L")]}, ADULT, "below-limit"),
    ],
)
def test_the_example_limits_apply_only_after_they_are_adopted(tmp_path, result, birth_date, flag):
    rules = rules_from(tmp_path, EXAMPLE_LIMITS)
    for parsed_result in (result, parse(json.dumps(result).encode())):
        assert rank(parsed_result, rules, birth_date).flag == flag
    assert not flag or raw_needs_person("Observation", json.dumps(result).encode(), rules)
    assert not rank(result, rules_from(tmp_path, ""), birth_date).needs_person


@pytest.mark.integration
@pytest.mark.extended
def test_a_limit_applies_in_other_units(tmp_path):
    rules = rules_from(tmp_path, EXAMPLE_LIMITS)
    values = [
        ("14749-6", 2.1, "mmol/L"),
        ("14749-6", 5, "mmol/L"),
        ("2823-3", 7, "mEq/L"),
        ("718-7", 55, "g/L"),
    ]
    values += [("6690-2", 0.4, "10^9/L"), ("2823-3", 7, "bananas")]
    flags = [rank(measured(*value), rules, ADULT).flag for value in values]
    assert flags == ["below-limit", "", "above-limit", "below-limit", "below-limit", "not-comparable"]
    for unit in ("Thousand/uL", "G/l", "Gpt/l", "Tsd/µl", "x10 9/L", "x10(3)/mcL"):
        flags = [rank(measured("6690-2", count, unit), rules, ADULT).flag for count in (7.1, 0.4)]
        assert flags == ["", "below-limit"], unit
    assert rank(measured("718-7", 55, "G/L"), rules, ADULT).flag == "below-limit"


def test_the_summary_names_the_institutions_limit(tmp_path):
    with ranked_by(rules_from(tmp_path, EXAMPLE_LIMITS), [{"birthDate": NEWBORN}]):
        assert flag_text(measured("2345-7", 45, "mg/dL")) == ""
        assert flag_text(measured("2345-7", 35, "mg/dL")) == "critically low by this institution's limit"


@pytest.mark.parametrize(
    "settings",
    [
        '[intake]\nresult_flags = ["X=panic"]',
        '[[intake.hl7_senders]]\nflags = ["HH"]',
        '[[intake.critical_limits]]\ncodes = ["K"]',
        '[[intake.critical_limits]]\ncodes = ["K"]\nlow = 6\nhigh = 2',
        '[[intake.critical_limits]]\ncodes = ["K"]\nhigh = nan',
        '[[intake.critical_limits]]\ncodes = ["K"]\nhigh = 6\nfrom_days = 9\nbelow_days = 9',
    ],
)
def test_a_wrong_rule_is_refused(tmp_path, settings):
    with pytest.raises(Refused, match="config"):
        rules_from(tmp_path, settings)


@pytest.mark.parametrize(
    ("elements", "level"),
    [
        ({"note": [{"text": "CRITICAL VALUE called to Dr. Lee at 14:05."}]}, "unclear"),
        ({"note": [{"text": "Not haemolysed. Kritischer Wert, Station informiert."}]}, "unclear"),
        ({"conclusion": "Critical finding: tension pneumothorax."}, "unclear"),
        ({"note": [{"text": "Critical value: >6.0 mmol/L"}]}, "unflagged"),
        (
            {"note": [{"text": "Critical values are telephoned."}], "interpretation": [{"text": "Normal"}]},
            "normal",
        ),
        ({"conclusion": "No acute or critical findings."}, "unflagged"),
        *(
            ({"note": [{"text": line} for line in comment.split("|")]}, "unclear")
            for comment in (
                "Critical K called to and read back by RN Jones",
                "CRITICAL",
                "Repeated.\nPANIC called to ward",
                "Kalium kritisch erh\u00f6ht",
                "Extremwert telefonisch durchgegeben",
                "Critical value >8.0 called to Dr Lee",
                "Sample not hemolyzed - critical value called",
                "Not hemolyzed, critical value",
                "This is a critical|value.",
                "Critical results are discussed with the ward at 14:05",
                "Critical value, no answer on the ward",
            )
        ),
        *(
            ({"conclusion": comment}, "unflagged")
            for comment in (
                "Critical findings: none",
                "Kritischer Befund: nein",
                "No acute, urgent, or critical findings.",
                "Critical values are phoned to the ordering physician",
                "Kritische Werte werden telefonisch mitgeteilt.",
                "Result called to critical care",
                "History of panic attacks, discussed with her.",
                "Hematocrit called to the ward",
            )
        ),
        ({"valueString": "CRITICAL VALUE: Gram-negative rods"}, "unclear"),
        ({"valueCodeableConcept": {"text": "Critical result: malaria parasites"}}, "unclear"),
        ({"note": [{"text": "Critical value called"}], "interpretation": [{"text": "Normal"}]}, "unclear"),
        ({"conclusionCode": [{"text": "No acute or critical findings"}]}, "unflagged"),
        ({"conclusionCode": [{"coding": [{"code": "371631005", "display": "Panic disorder"}]}]}, "unflagged"),
        ({"conclusionCode": [{"text": "AA amyloidosis"}]}, "unflagged"),
        ({"conclusionCode": [{"text": "Critical result"}]}, "critical"),
        ({"conclusionCode": [{"text": "Panic high"}]}, "critical"),
        ({"conclusionCode": [{"coding": [{"code": "AA"}]}]}, "critical"),
    ],
)
def test_a_comment_or_a_conclusion_counts_only_if_it_calls_the_result_critical(elements, level):
    assert rank(elements).level == level
    assert raw_needs_person("Observation", json.dumps(elements).encode()) == (
        level in ("critical", "unclear")
    )
