"""Reading the tables of decision support."""

import pytest

from consilium.formats import strict
from consilium.formats.decision_support import read_rules
from consilium.ledger.errors import Refused
from tests.unit.formats.decision_support.examples import DRUG_GENES, INTERACTIONS, SCHEDULE


@pytest.mark.parametrize("text", [INTERACTIONS, DRUG_GENES, SCHEDULE])
def test_a_spreadsheets_variations_give_the_same_rows(text):
    header, _, body = text.partition("\n")
    varied = f"{header.upper()}\n{body}".replace(",", "\t").replace("\n", "\r\n").encode("utf-16")
    assert read_rules(varied, "t.csv").rows == read_rules(text.encode(), "t.csv").rows


@pytest.mark.parametrize(
    "raw", [b"", b"system,code,name\natc,J01,x\n", b'{"resourceType": "ValueSet"}', b"PK\x03\x04"]
)
def test_a_file_that_is_not_a_rule_table_is_left_to_the_terminology_reader(raw):
    assert read_rules(raw, "t.csv") is None


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("first,second,severity\na,b,c\n", "no column `sentence`"),
        ("first,second,severity,sentence\n", "no rows"),
        (INTERACTIONS + "a,,minor,Text\n", "line 4: second is empty"),
        (DRUG_GENES + "7,clopidogrel,CYP2C19,Poor Metabolizer,,,Go ahead.\n", "row 7 contradicts row 3"),
        (SCHEDULE + "X,cvx|1,soon\n", "line 7: 'soon' is not a duration"),
        (SCHEDULE + "X,cvx|1,5y,2y\n", "from_age is greater"),
        (SCHEDULE + "X,cvx|1,5y,,0\n", "every must be more than 0"),
        (SCHEDULE + "X,cvx|1,5y,,,two\n", "doses must be"),
        (SCHEDULE + "X,cvx|1,5y,,,,w\n", "sex must be"),
    ],
)
def test_a_bad_table_is_refused_with_its_line(text, message):
    with pytest.raises(Refused, match=message) as refused:
        read_rules(text.encode(), "t.csv")
    assert refused.value.code == "terminology.bad_table"


def test_an_unused_column_is_reported():
    with strict.collect():
        read_rules(b"name,codes,from_age,gender\nX,cvx|1,5y,female\n", "t.csv")
        assert "gender" in " ".join(strict.notes_so_far())
