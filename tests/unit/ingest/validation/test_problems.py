"""Lists of faults become one refusal: bounded, and the same after a trip between processes."""

from __future__ import annotations

import pickle

from consilium.ingest.validation.problems import PROBLEMS_MAX, Problem, refuse, shown
from consilium.ledger.errors import DETAIL_CHARS_MAX


def test_the_first_problem_determines_the_error_code() -> None:
    first = Problem("bundle.invalid_resource", "Patient.gender", "is wrong", 3, "urn:uuid:1")
    refused = refuse([first, Problem("bundle.malformed", "", "has no request", 4)])
    assert refused.code == "bundle.invalid_resource"
    assert refused.detail == "entry[3] (urn:uuid:1) Patient.gender: is wrong; entry[4] has no request"
    assert refused.problems[0] is first


def test_problems_beyond_the_limit_are_counted() -> None:
    refused = refuse([Problem("bundle.malformed", "x" * 90, "y", index) for index in range(500)])
    assert len(refused.problems) == PROBLEMS_MAX
    assert len(refused.detail) <= DETAIL_CHARS_MAX
    assert refused.detail.count("entry[") + int(refused.detail.split()[-2]) == 500


def test_a_very_long_problem_still_gives_a_non_empty_message() -> None:
    assert refuse([Problem("bundle.malformed", "p", "r" * 9_000)]).detail


def test_a_bundle_error_can_be_pickled() -> None:
    refused = refuse([Problem("bundle.malformed", "p", "r")])
    again = pickle.loads(pickle.dumps(refused))
    assert (again.code, again.detail, again.problems) == (refused.code, refused.detail, refused.problems)


def test_long_values_are_shortened_in_error_messages() -> None:
    assert shown("final") == "'final'"
    assert len(shown("x" * 1_000)) == 40
    assert "\n" not in shown("a\nb")
