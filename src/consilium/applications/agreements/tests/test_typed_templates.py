"""A template, as a contract manager types it, is understood or refused."""

from pathlib import Path

import pytest

from consilium.applications.agreements.formats import source
from consilium.applications.agreements.model import sentences
from consilium.ledger.api import Refused

BONUS, VISITS = "readmission-bonus", "monthly-visits"
COHORT = "context.arguments.patients >= context.variables.minimum_cohort"


def edited(name, old, new):
    text = source.path_of(name).read_text()
    assert old in text
    return source.parse(Path("own.toml"), text.replace(old, new).encode()).checked()


@pytest.mark.parametrize(
    ("name", "old", "new", "reason"),
    [
        (VISITS, "visit.kept", "visits.kept", "did you mean visit.kept"),
        (VISITS, "visit.kept", "prescription.dispensed", "did you mean prescription.filled"),
        (BONUS, COHORT, "context.now >= context.start + 90", "90 counts milliseconds"),
        (BONUS, COHORT, "context.now - context.entered > 30", "30 counts milliseconds"),
        (BONUS, COHORT, "context.now >= 20271231", "20271231 counts milliseconds"),
        (BONUS, "min = 1\n", "value = 500.00\n", "Expected `int"),
        (BONUS, "value = 8", 'value = "8%"', "Expected `int"),
        (BONUS, '"not_reported" }', '"not_reported", months = 6 }', "unknown field"),
        (BONUS, '["auditor"]', '["auditor, insurer"]', "by"),
    ],
)
def test_a_doubtful_value_is_refused_with_its_line(name, old, new, reason):
    with pytest.raises(Refused, match=rf"line \d+.*{reason}"):
        edited(name, old, new)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ('"not_reported" }', '"not_reported", days = 30.0 }', "30 days"),
        ("min = 1\n", "value = 5000\n", "The default is 5000 minor units."),
        (COHORT, "context.now >= context.start + 90 * 86400000", "plus 90"),
    ],
)
def test_a_value_is_explained_as_it_is_read(old, new, expected):
    assert expected in " ".join(sentences.explain(edited(BONUS, old, new)))
