"""The statistics and the disclosure checks of secure aggregation, without a network."""

import json
import math
import random

import pytest

from consilium.applications.questions.client.secure import reports
from consilium.applications.questions.model import design
from consilium.applications.questions.model.secure import masking, numerics, regression
from consilium.applications.questions.model.secure.analysis import StopAggregation
from consilium.applications.questions.model.secure.values import Missing
from consilium.applications.questions.tests.consortium import (
    HEART,
    LINEAR,
    STUDY,
    assert_known,
    generated,
    heart_data,
    logistic,
    raw,
    simulate,
)
from consilium.applications.questions.tests.record_statsmodels import OUTCOMES, RECORDED, SITES, TERMS
from consilium.client import boxes
from consilium.ledger.api import Refused
from tests.conftest import test_data as test_data

PEOPLE = [generated(40, seed) for seed in range(3)]
HYPERTENSION = {"model": "logistic", "outcome": "systolic >= 140", "terms": ["age", "sex"]}


def changed(change, sites=PEOPLE):
    """Apply `change(values, site, number)`, which returns the values to replace."""
    return [[one | change(one, site, at) for at, one in enumerate(some)] for site, some in enumerate(sites)]


def refusal(model, sites, **more):
    with pytest.raises(StopAggregation) as stop:
        simulate(model, sites, **more)
    return (stop.value.reason, *stop.value.positions)


@pytest.mark.parametrize("family", OUTCOMES)
def test_each_regression_model_family_agrees_with_statsmodels(family):
    known = json.loads(RECORDED.read_text())[family]
    found = simulate({"model": family, "outcome": OUTCOMES[family], "terms": TERMS}, SITES)
    assert [one.term for one in found.coefficients][-2:] == ["smoking = former", "smoking = current"]
    for name in ("estimate", "standard_error", "low", "high"):
        assert [getattr(one, name) for one in found.coefficients] == pytest.approx(known[name], abs=1e-6)
    assert found.deviance == pytest.approx(known["deviance"])


def test_regression_on_the_heart_data_matches_the_reference_results(test_data):
    sites, known = heart_data(test_data)
    model = logistic(known["all"])
    assert_known(simulate(model, sites, HEART), known["all"])
    identified = changed(lambda one, *_: {"id": one["row"]}, sites)
    remaining = [[one for one in some if int(one["row"]) % 7] for some in identified]
    assert_known(simulate(model, remaining, HEART, earlier=identified), known["after_withdrawals"])
    assert refusal(model, [*sites[:2], [], sites[3]], study=HEART, earlier=sites) == ("other_sites",)
    missing = simulate({"model": "linear", "outcome": "chol", "terms": ["age"]}, sites, HEART).missing
    assert missing[1].out_of_range == 99 + 39


def test_regression_stays_precise_for_a_column_with_a_wide_range_and_a_large_mean():
    study = {**STUDY, "questions": [], "columns": STUDY["columns"] | {"age": {"from": 0, "to": 10**12}}}
    shifted = simulate(HYPERTENSION, changed(lambda one, *_: {"age": one["age"] + 10**11}), study)
    for one, other in zip(
        shifted.coefficients[1:], simulate(HYPERTENSION, PEOPLE).coefficients[1:], strict=True
    ):
        assert (one.estimate, one.standard_error) == pytest.approx((other.estimate, other.standard_error))


def test_a_poisson_fit_recovers_from_a_step_that_overshoots():
    sites = changed(lambda _, site, at: {"visits": 5000 * (at < 2)})
    (intercept,) = simulate({"model": "poisson", "outcome": "visits", "terms": []}, sites).coefficients
    assert intercept.estimate == pytest.approx(math.log(250))


def test_values_out_of_range_are_missing_and_counted():
    sites = changed(
        lambda _, site, at: {"age": 0} if at < 2 else {"systolic": None} if (site, at) == (0, 2) else {}
    )
    found = simulate(LINEAR, sites)
    assert found.persons == 120 - 7
    assert found.missing == [Missing("age", 0, 6), Missing("sex", 0, 0), Missing("systolic", None, 0)]


def test_a_model_that_does_not_converge_is_refused_with_the_reason(monkeypatch):
    collinear = changed(lambda one, *_: {"visits": 2 * one["age"] + 3})
    assert refusal(LINEAR | {"terms": ["age", "sex", "visits"]}, collinear) == ("collinear", 4)
    complete = changed(lambda one, *_: {"systolic": 150 if one["age"] > 55 else 120})
    assert refusal(HYPERTENSION, complete)[0] == "separation"
    by_sex = changed(lambda one, *_: {"systolic": 120} if one["sex"] == "female" else {})
    assert refusal(HYPERTENSION, by_sex) == ("separation", 2)
    partial = changed(lambda one, _, at: {"visits": at, "systolic": 150} if at > 30 else {"visits": 0})
    assert refusal(HYPERTENSION | {"terms": ["visits"]}, partial)[0] == "separation"
    no_events = changed(lambda one, *_: {"visits": 0} if one["sex"] == "male" else {})
    assert refusal({"model": "poisson", "outcome": "visits", "terms": ["sex"]}, no_events) == (
        "separation",
        2,
    )
    monkeypatch.setattr(regression, "ROUNDS_MAX", 4)
    assert refusal(HYPERTENSION, PEOPLE) == ("no_convergence",)


def test_a_model_that_would_expose_a_person_or_a_site_is_refused():
    one_man = changed(lambda _, site, at: {"sex": "male" if (site, at) == (0, 0) else "female"})
    assert refusal(LINEAR, one_man) == ("small_group", 2)
    one_cell = changed(
        lambda one, site, at: {"smoking": "current" if at % 2 or (site, at) == (0, 0) else "never"}
    )
    assert refusal(LINEAR | {"terms": ["sex", "smoking = current"]}, one_cell) == ("small_group", 1, 3)
    one_difference = changed(lambda one, site, at: {"visits": one["age"] + ((site, at) == (0, 0))})
    assert refusal(LINEAR | {"terms": ["age", "visits"]}, one_difference) == ("small_group",)
    site_indicator = changed(lambda _, site, at: {"sex": "male" if site else "female"})
    assert refusal(LINEAR, site_indicator) == ("constant", 2)
    assert refusal(LINEAR, changed(lambda _, site, at: {} if site else {"age": None})) == ("too_few_sites",)
    assert refusal(LINEAR, [some[:2] for some in PEOPLE]) == ("too_few_patients",)


def test_a_large_site_cannot_subtract_its_sums_to_see_a_few_patients():
    assert refusal(LINEAR, [PEOPLE[0], PEOPLE[1][:1], PEOPLE[2][:1]]) == ("too_few_patients",)
    assert refusal(None, [PEOPLE[0], PEOPLE[1][:1], PEOPLE[2][:1]]) == ("too_few_patients",)
    assert simulate(LINEAR, [PEOPLE[0], PEOPLE[1][:2], PEOPLE[2][:1]]).persons == 43


def test_an_empty_site_is_ignored_and_a_constant_column_is_rejected():
    assert simulate(HYPERTENSION, [*PEOPLE, []]) == simulate(HYPERTENSION, PEOPLE)
    assert refusal(HYPERTENSION, [*PEOPLE[:2], []]) == ("too_few_sites",)
    assert refusal(HYPERTENSION, changed(lambda *_: {"age": 50})) == ("constant", 1)
    assert refusal(HYPERTENSION, changed(lambda *_: {"systolic": 120})) == ("constant", 0)
    assert refusal(HYPERTENSION, changed(lambda *_: {"age": None})) == ("too_few_patients",)


def test_an_aggregation_that_differs_from_an_earlier_one_by_a_few_patients_is_refused():
    assert simulate(LINEAR, PEOPLE, earlier=PEOPLE) == simulate(LINEAR, PEOPLE)
    one_fewer = [PEOPLE[0][:-1], *PEOPLE[1:]]
    corrected = changed(lambda one, site, at: {"age": one["age"] + ((site, at) == (0, 0))})
    one_woman_among_them = changed(
        lambda _, site, at: {"age": None} if (at % 2 and at < 6) or not site + at else {}
    )
    everybody_older = changed(lambda one, *_: {"age": one["age"] + 1}, one_fewer)
    for sites in (one_fewer, corrected, one_woman_among_them, everybody_older):
        assert refusal(LINEAR, sites, earlier=PEOPLE) == ("too_similar",)
    assert refusal(None, one_fewer, earlier=PEOPLE) == ("too_similar",)


def test_small_counts_are_withheld_based_on_the_total_across_sites():
    def counts(men_per_site):
        sites = changed(lambda _, site, at: {"sex": "male" if at < men_per_site[site] else "female"})
        return [one.count for one in simulate(None, sites).counts]

    assert counts([1, 1, 1]) == [117, 3, 0]
    assert counts([1, 1, 0]) == [None, None, 0]


def test_a_diagnosis_can_be_a_predictor_and_patients_without_codes_count_as_missing():
    study = {
        "smallest": 3,
        "columns": {"systolic": {"from": 0, "to": 300}, "codes": {"several": True, "values": ["J45"]}},
    }
    sites = changed(
        lambda _, site, at: {"codes": ["", "J45.909", "E11", "E11"][at % 4], "systolic": at % 4 + at // 20}
    )
    found = simulate({"model": "linear", "outcome": "systolic", "terms": ["codes = J45"]}, sites, study)
    assert (found.persons, found.missing[1].absent) == (90, 30)
    assert found.coefficients[1].estimate == pytest.approx(-1.5)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"model": "cox"}, "cox"),
        ({"weights": "age"}, "weights"),
        ({"terms": ["height"]}, "no column"),
        ({"terms": ["age", "Age"]}, "twice"),
        ({"terms": ["systolic"]}, "is the outcome"),
        ({"terms": ["age > 50"]}, "only the column"),
        ({"terms": ["sex = other"]}, "female, male"),
        ({"outcome": "sex"}, "number column"),
        ({"model": "poisson", "outcome": "bmi"}, "needs a count"),
        ({"model": "logistic"}, "must be a condition"),
        ({"model": "logistic", "outcome": "systolic > 139.5"}, "decimal places"),
        ({"model": "logistic", "outcome": "systolic > nan"}, "threshold"),
    ],
)
def test_an_invalid_model_is_explained(change, message):
    with pytest.raises(Refused, match=message):
        reports.analysis_of(design.read(raw(STUDY)), raw(LINEAR | change))


@pytest.mark.parametrize(
    ("degrees", "quantile"), [(1, 12.7062), (2, 4.3027), (5, 2.5706), (30, 2.0423), (5000, 1.9604)]
)
def test_student_t_quantiles_match_reference_values(degrees, quantile):
    assert numerics.student_95(degrees) == pytest.approx(quantile, abs=1e-4)


@pytest.mark.parametrize("count", [3, 16])
def test_masks_cancel_only_in_the_sum_of_all_sites(count):
    pairs, chance = [boxes.new_box_key() for _ in range(count)], random.Random(count)
    keys = [one.public for one in pairs]
    vectors = [[chance.randint(-(2**100), 2**100) for _ in range(5)] for _ in pairs]
    masked = [masking.mask(vectors[at], 32, one.secret, keys, at, b"round 1") for at, one in enumerate(pairs)]
    assert masking.decode(masking.add(masked, 32), 32) == [sum(one) for one in zip(*vectors, strict=True)]
    for part in (masked[:1], masked[1:]):
        assert min(map(abs, masking.decode(masking.add(part, 32), 32))) > 2**180
    assert masking.mask(vectors[0], 32, pairs[0].secret, keys, 0, b"round 2") != masked[0]
    message = masking.encrypt(masked[0], keys)
    assert masking.decrypt(message, pairs[1].secret, 1, count) == masked[0]
    assert masking.decrypt(message, boxes.new_box_key().secret, 1, count) is None
    assert not masking.is_usable(bytes(32))
