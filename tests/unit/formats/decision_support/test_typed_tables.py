"""Rule tables, as pharmacists and nurses type them, are described as they are read, or refused."""

import pytest

from consilium.formats.decision_support import rule_files
from consilium.formats.decision_support.cards import Rule
from consilium.formats.decision_support.rules import RuleRow, TermIndex
from consilium.formats.terminology import Code, Concept, Tables, Truth, table_files
from consilium.formats.terminology.tables import RuleTable, ValueSet
from consilium.ledger.errors import Refused

SCHEDULE = "name,codes,from_age,to_age,every,doses"
INTERACTIONS = "first,second,severity,sentence"


@pytest.mark.parametrize(
    ("header", "row", "expected"),
    [
        (SCHEDULE, "Flu,cvx|140,6 mos,,annually,", "from the age of 6 months, repeated every 1 year"),
        (SCHEDULE, "Shingles,cvx|187,50.0 y,,,2.0", "from the age of 50 years, doses 2"),
        (
            SCHEDULE,
            "Tetanus,cvx|09; cvx|115,18 yrs,,10 YRS,",
            "cvx|09 or cvx|115, from the age of 18 years, repeated every 10 years",
        ),
        (SCHEDULE, "Rotavirus,cvx|116,6 wks,32wk,,3", "from the age of 6 weeks, through the age of 32 weeks"),
        (
            f"{SCHEDULE},source",
            "Colonoscopy,snomed|73761001,45y,75y,10y,,USPSTF",
            "through the age of 75 years",
        ),
        (
            INTERACTIONS,
            'simvastatin,"itraconazole, ketoconazole",X,No.',
            "itraconazole or ketoconazole (critical)",
        ),
        (
            f"{INTERACTIONS},Reference",
            "warfarin,ibuprofen,Moderate,Bleeding.,A book",
            "warfarin with ibuprofen (warning)",
        ),
        (
            "drug,gene1,phenotype1,recommendation",
            "codeine,CYP2D6,Poor Metabolizer,Avoid.",
            "with CYP2D6 Poor Metabolizer",
        ),
    ],
)
def test_a_row_is_described_as_it_is_read(header, row, expected):
    (line,) = rule_files.describe(rule_files.read_rules(f"{header}\n{row}".encode(), "rules.csv"))
    assert expected in line


@pytest.mark.parametrize(
    ("header", "row", "reason"),
    [
        (SCHEDULE, "MMR,cvx|03,12-15 months,,,", "line 2.*not a duration"),
        (SCHEDULE, "MMR,cvx|03,12,,,", "line 2: from_age '12' has no unit"),
        (SCHEDULE, "MMR,cvx|03,12,15m,,", "line 2: '12' has no unit"),
        (SCHEDULE, "Hepatitis B,cvx|08,0,18,,", "csv: line 2: to_age '18' has no unit"),
        (SCHEDULE, "HbA1c,loinc|4548-4,18y,,6,", "line 2: every '6' has no unit"),
        (SCHEDULE, "MMR,cvx|03,1.5,,,", "line 2.*not a duration"),
        (SCHEDULE, "Flu,cvx|140,6m,,biannual,", "line 2.*not a duration"),
        (SCHEDULE, "HPV,cvx|165,9,,,2 or 3", "line 2: doses"),
        (SCHEDULE, "HPV,cvx|165,9,,,1.000", "line 2: doses"),
        (f"{SCHEDULE},gender", "Mammogram,snomed|71651007,50,74,2,,F", "'gender' would limit"),
        (f"{SCHEDULE},Min interval", "HPV,cvx|165,9,,,2,6m", "'Min interval' would limit"),
        (f"{INTERACTIONS},active", "warfarin,ibuprofen,major,Bleeding.,no", "'active' would limit"),
        (
            f"{INTERACTIONS},max_dose",
            "simvastatin,amlodipine,major,Myopathy.,20 mg",
            "'max_dose' would limit",
        ),
        (f"{INTERACTIONS},third", "ramipril,furosemide,major,Kidneys.,ibuprofen", "'third' would limit"),
    ],
)
def test_a_value_that_is_not_understood_refuses_the_file(header, row, reason):
    with pytest.raises(Refused, match=reason):
        rule_files.read_rules(f"{header}\n{row}".encode(), "rules.csv")


def test_a_value_set_cannot_have_a_list_in_one_cell():
    with pytest.raises(Refused, match="line 2: a range or list"):
        table_files.read_tables(b'system,code\ncpt,"72148, 72149"', "scans.csv")


def test_the_doubtful_cells_of_stored_tables_are_named():
    row = {
        "row": "7",
        "first": "warfarin",
        "second": "aspirin + clopidogrel",
        "severity": "1",
        "sentence": "No.",
    }
    scans = ValueSet("scans", "", (("cpt", "72141-72158"),))
    tables = Tables([RuleTable("old", rule_files.INTERACTIONS, "", (row,)), scans])
    (message,) = rule_files.doubtful_values(tables)
    assert "interaction table old, row 7: second has the unknown drug" in message
    assert "row 7: severity '1'" in message
    assert ["'72141-72158'" in message for message in table_files.doubtful_values(tables)] == [True]


@pytest.mark.parametrize("codes", ["cpt|45378-45385", "45378-45385", "CVX 141", "Z90.710 Z90.712"])
def test_a_schedule_refuses_codes_that_would_match_no_record(codes):
    with pytest.raises(Refused, match=r"line 2: codes .* is not understood"):
        rule_files.read_rules(f"{SCHEDULE}\nScreening,{codes},45y,,,\n".encode(), "table.csv")


@pytest.mark.parametrize("codes", ["45378-45385", "45378, 45380", "45378-385"])
def test_a_stored_list_or_range_still_matches_its_first_code(codes):
    record_code = Code.of("cpt", "45378")
    assert ValueSet("colonoscopy", codes=(("cpt", codes),)).contains([record_code]) is Truth.YES
    rows = [RuleRow(Rule("old", "", "2"), {"codes": f"cpt|{codes}"})]
    assert set(TermIndex(rows, "codes", Tables()).rows_of(Concept((record_code,), ()))) == {0}


def test_a_stored_schedule_keeps_its_years_and_is_named():
    tables = Tables([RuleTable("old", rule_files.SCHEDULE, "", ({"row": "2", "from_age": "50"},))])
    assert rule_files.duration("50") == rule_files.duration("50y")
    assert "row 2: from_age '50' has no unit" in next(rule_files.doubtful_values(tables))
