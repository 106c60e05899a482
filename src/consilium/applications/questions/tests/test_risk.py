"""Risk models: predictions, inputs from a chart, calibration and publication."""

import json
from decimal import Decimal
from math import exp
from unittest import mock

import pytest
from hypothesis import given, strategies as st

from consilium.appkit import fhir_problems
from consilium.appkit.person_chart import GENERAL_ONLY
from consilium.applications.questions import client
from consilium.applications.questions.cli import risk_output
from consilium.applications.questions.cli.commands import app
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.formats import risk as risk_formats
from consilium.applications.questions.model import design, rows
from consilium.applications.questions.model.risk import calibration
from consilium.applications.questions.model.risk.prediction import Predictor, require_chart_inputs
from consilium.applications.questions.model.secure import formula
from consilium.applications.questions.model.secure.values import values_of
from consilium.applications.questions.tests import consortium, risk_fixtures
from consilium.applications.questions.tests.consortium import Consortium, raw, simulate
from consilium.applications.questions.tests.record_predictions import OTHER_PATIENTS, RECORDED
from consilium.applications.questions.tests.record_statsmodels import SITES, TERMS
from consilium.applications.questions.tests.risk_examples import COLUMNS, RECORDS, assessment_of, predictor_of
from consilium.applications.questions.tests.risk_fixtures import MODEL, OUTCOME, weight
from consilium.client import published_documents as documents, research
from consilium.client.operations.network import governance
from consilium.client.wallet import Wallet
from consilium.formats import missing_data
from consilium.ledger.api import Refused
from consilium.testkit.memory.commands import MemoryNode
from consilium.testkit.memory.network import code_of, network
from tests.unit.formats.decision_support.examples import concept


def test_the_predictions_match_statsmodels_and_the_c_statistic_matches_scikit_learn():
    model, recorded = (
        {"model": "logistic", "outcome": "systolic >= 140", "terms": TERMS},
        json.loads(RECORDED.read_text()),
    )
    study = design.design_of(consortium.STUDY)
    estimates = [coefficient.estimate for coefficient in simulate(model, SITES).coefficients]
    predictor = Predictor(study, formula.read(raw(model), study), estimates)
    patient_values = [values_of(study, rows.row(study, b"", person)) for person in OTHER_PATIENTS]
    risks = [predictor.risk(values) for values in patient_values]
    assert risks == pytest.approx(recorded["risks"], abs=1e-9)
    cases = [(risk, person["systolic"] >= 140) for risk, person in zip(risks, OTHER_PATIENTS, strict=True)]
    assert calibration.c_statistic(cases) == pytest.approx(recorded["c_statistic"])


def test_inputs_are_converted_to_the_models_units_and_shown_with_their_sources():
    assessment = assessment_of()
    assert assessment.risk == pytest.approx(1 / (1 + exp(6 - 0.03 * 60 - 0.4 - 0.02 * 80 - 0.1 * 10 - 0.7)))
    card = risk_formats.card(assessment, bytes.decode)
    assert card.summary == f"Risk 38% (not clinically validated): {OUTCOME}"
    assert card.paragraphs == (
        "Input age: 60 years.",
        "Input sex: male.",
        "Input weight: 80.0 kg, measured on 2026-06-01.",
        "Input glucose: 10.00 mmol/L, measured on 2026-05-01.",
        "Input diagnoses = j45: yes.",
        "The model of admitted was fitted on 300 patients of North.",
        "The study's patients, including those with missing values: sex female: 140; age from 90: withheld.",
        "Calibration at East: 38% predicted, 40 of 100 observed. The C statistic is 0.70.",
    )
    resource = risk_formats.risk_assessment(assessment, bytes(16), 0, bytes.decode)
    assert resource["prediction"][0]["probabilityDecimal"] == Decimal("37.75")
    references = ["Patient/r0", "Observation/r2", "Observation/r3", "Condition/r4"]
    assert [basis["reference"] for basis in resource["basis"]] == references
    assert not fhir_problems(resource)


@pytest.mark.parametrize(
    ("changes", "name", "reason"),
    [
        ({"glucose": None}, "glucose", "no reliable value"),
        ({"glucose": RECORDS["glucose"] | {"status": "entered-in-error"}}, "glucose", "no reliable value"),
        ({"weight": None}, "weight", "not from the last 365 days"),
        ({"weight": weight(80, "2027-01-01")}, "weight", "not from the last 365 days"),
        ({"weight": weight(80, "2026-06-01", "cm")}, "weight", "cannot be converted"),
        ({"old weight": weight(90, "2026-06-01")}, "weight", "conflicts"),
        ({"weight": weight(300, "2026-06-01")}, "weight", "outside the model's range of 30.0 to 250.0"),
        ({"patient": RECORDS["patient"] | {"gender": "unknown"}}, "sex", "knows only female, male"),
        (
            {"patient": RECORDS["patient"] | {"gender": "unknown", "_gender": missing_data.unknown()}},
            "sex",
            "no reliable value",
        ),
        ({"patient": RECORDS["patient"] | {"birthDate": "2020-01-01"}}, "age", "outside the model's range"),
        (
            {"asthma": RECORDS["asthma"] | {"code": concept("urn:local|4711")}},
            "diagnoses = j45",
            "cannot rule",
        ),
    ],
)
def test_a_missing_input_is_never_imputed(changes, name, reason):
    assessment = assessment_of(changes)
    (missing_input,) = [model_input for model_input in assessment.inputs if model_input.is_missing]
    assert (missing_input.name, reason in missing_input.text) == (name, True)
    assert "cannot be computed" in risk_formats.card(assessment, bytes.decode).summary
    resource = risk_formats.risk_assessment(assessment, bytes(16), 0, bytes.decode)
    assert (resource["status"], "prediction" in resource) == ("cancelled", False)


def test_a_diagnosis_counts_as_absent_only_if_the_permissions_can_rule_it_out():
    assert assessment_of({"asthma": None}).risk < assessment_of().risk
    sensitive_terms = ["age", "sex", "weight", "glucose", "diagnoses = B20"]
    assert assessment_of(terms=sensitive_terms).risk == assessment_of({"asthma": None}).risk
    for limits, reason in (
        ({"gaps": ("No consent.",)}, "No consent."),
        ({"has_all_sensitive": False}, GENERAL_ONLY),
    ):
        assert assessment_of({"asthma": None}, **limits).risk is None
        assert assessment_of(terms=sensitive_terms, **limits).risk is None
        assessment = assessment_of(**limits)
        assert assessment.risk == assessment_of().risk
        assert reason in risk_formats.card(assessment, bytes.decode).limits
    assert assessment_of(has_died=True).risk is None


@pytest.mark.parametrize(
    "column",
    [
        {"from": 1, "to": 40, "source": "Observation 2345-7"},
        {"from": 1, "to": 40, "unit": "mmol/L"},
    ],
)
def test_an_input_without_a_unit_or_a_source_is_refused(column):
    require_chart_inputs(predictor_of())
    with pytest.raises(Refused, match="glucose"):
        require_chart_inputs(predictor_of(COLUMNS | {"glucose": column}))


@given(st.lists(st.tuples(st.integers(400, 1500), st.booleans()), max_size=200))
def test_a_calibration_counts_every_patient_and_describes_no_small_group(patients):
    predictor = predictor_of(terms=["weight"], coefficients=[-5, 0.05])
    patients += [(500 + number, number % 2 == 0) for number in range(24)]
    patient_values = [{"weight": value, "admitted": int(outcome)} for value, outcome in patients]
    groups = calibration.calibrate(b"", predictor, [*patient_values, {"weight": None, "admitted": 1}]).groups
    assert all(min(group.events, group.persons - group.events) >= 11 for group in groups)
    assert sum(group.persons for group in groups) == len(patients)
    assert sum(group.events for group in groups) == sum(outcome for _, outcome in patients)
    assert [group.mean_risk for group in groups] == sorted(group.mean_risk for group in groups)


@pytest.mark.parametrize(("events", "men"), [(10, 50), (50, 3)])
def test_a_calibration_with_few_events_or_a_rare_category_is_refused(events, men):
    patient_values = [
        {"sex": "male" if number % 2 and number < 2 * men else "female", "admitted": int(number < events)}
        for number in range(100)
    ]
    with pytest.raises(Refused, match=r"questions\.singles_out"):
        calibration.calibrate(b"", predictor_of(terms=["sex"], coefficients=[0, 1]), patient_values)


async def admit_east(care):
    care.share_writes()
    wallet = Wallet.create("east", "institution")
    await governance.propose(care.north, governance.admission(care.north.chain_id, wallet, ["author"]))
    await care.tick()
    return care.session(wallet)


@pytest.mark.extended
@pytest.mark.integration
async def test_a_joint_model_is_calibrated_once_elsewhere_and_published_with_its_cohort(tmp_path):
    study = risk_fixtures.STUDY | {
        "questions": [{"count": {"admitted": 1}}, {"count": {"weight": {"from": 200}}}]
    }
    people = [{"weight": 60 + 9 * number, "admitted": int(number in (1, 3, 4))} for number in range(6)]
    async with network() as care:
        east, store = await admit_east(care), AnswerStore(tmp_path / "west")
        group = await Consortium.of([care.north, care.south, east], tmp_path, [people] * 3, study)
        fit, counts = await group.run(MODEL), await group.run(None)
        own_rows = [rows.row(fit.study, await group.patient(care.west), person) for person in people]
        await group.withdraw([own_rows[0].patient])
        refusals = (
            (client.calibrate(care.north, fit.id, group.rows[0], group.stores[0]), "bad_risk_model"),
            (client.calibrate(care.west, counts.id, own_rows, store), "bad_risk_model"),
            (client.calibrate(care.west, fit.id, own_rows[:3], store), "singles_out"),
        )
        assert [await code_of(call) for call, _ in refusals] == [f"questions.{code}" for _, code in refusals]
        with mock.patch.object(research, "record_use", wraps=research.record_use) as record_use:
            digest = await client.calibrate(care.west, fit.id, own_rows, store)
        assert record_use.await_args.args[2] == [row.patient for row in own_rows[1:]]
        for any_store in (store, AnswerStore(tmp_path / "restored")):
            assert await client.calibrate(care.west, fit.id, own_rows[2:], any_store) == digest
        other_fit = await risk_fixtures.report_fit([care.north, care.south, east])
        assert (
            await code_of(client.calibrate(care.west, other_fit, own_rows, store)) == "questions.singles_out"
        )
        opening = client.open_secure(care.west, "Later", group.study, fit.about.until_ms, own_rows, store)
        assert await code_of(opening) == "questions.both_ways"

        model_digest = await client.publish_risk_model(east, fit.id, OUTCOME, [digest], cohort=counts.id)
        shown = risk_output.risk_model(await client.risk_model(care.south, model_digest)).value
        assert [*shown["coefficients"].values()] == [term.estimate for term in fit.findings.coefficients]
        assert (shown["persons"], [count["count"] for count in shown["counts"]]) == (18, [9, 0])
        (risk_group,) = shown["calibrations"][0]["groups"]
        assert (risk_group["persons"], risk_group["events"]) == (5, 3)

        own_calibration = await risk_fixtures.report_calibration(east, other_fit)
        small_calibration = await risk_fixtures.report_calibration(care.west, other_fit, events=1)
        for fit_id, digests, cohort_id in (
            (fit.id, [], None),
            (fit.id, [digest], fit.id),
            (fit.id, [group.study], None),
            (other_fit, [digest], None),
            (other_fit, [own_calibration], None),
            (other_fit, [small_calibration], None),
        ):
            publishing = client.publish_risk_model(east, fit_id, OUTCOME, digests, cohort=cohort_id)
            assert await code_of(publishing) == "questions.bad_risk_model"
        await documents.withdraw(care.west, digest)
        await care.catch_up()
        assert await code_of(client.risk_model(east, model_digest)) == "documents.withdrawn"


@pytest.mark.integration
def test_the_command_calibrates_a_model_on_a_csv_file(tmp_path):
    fit_id, path = bytes(range(16)), tmp_path / "patients.csv"

    async def prepare(care):
        east = await admit_east(care)
        with mock.patch.object(client, "new_id", return_value=fit_id):
            await risk_fixtures.report_fit([care.south, care.west, east])
        group = Consortium([care.north], [])
        lines = [
            f"{(await group.patient(care.north)).hex()},{60 + number},{number % 2}" for number in range(4)
        ]
        path.write_text("\n".join(["patient,weight,admitted", *lines]))

    options = ("--data", str(path), "--shelf", str(tmp_path / "store"))
    assert len(MemoryNode(prepare).run(app, "calibrate", fit_id.hex(), *options)["calibration"]) == 64
