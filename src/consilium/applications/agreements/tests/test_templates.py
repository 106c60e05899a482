"""Reading, explaining and trying templates, without a node."""

import json
import threading
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings, strategies as st
from typer.testing import CliRunner

from consilium.applications.agreements.contract import guards
from consilium.applications.agreements.contract.template import Template
from consilium.applications.agreements.formats import source
from consilium.applications.agreements.model import analysis, sentences
from consilium.applications.agreements.tests import record_cedar_go
from consilium.cli.main import app
from consilium.ledger.errors import Refused

BONUS = source.path_of("readmission-bonus").read_text()
FIRST_GUARD = BONUS[: BONUS.index("guard =")].count("\n") + 1
COHORT = "context.arguments.patients >= context.variables.minimum_cohort"
TIMEOUT = 'timeout = { to = "not_reported" }'


def run(*words, status=0):
    done = CliRunner().invoke(app, ["agreements", *map(str, words)])
    assert done.exit_code == status, done.output
    return done.stdout


def line_of(text):
    return BONUS[: BONUS.index(text)].count("\n") + 1


def with_guard(condition):
    guard = f"permit (principal, action, resource) when {{ {condition} }};"
    move = {"name": "go", "from": "a", "to": "b", "by": ["x", "y"], "arguments": ["n"], "guard": guard}
    states = [
        {"name": "a", "timeout": {"to": "c"}},
        {"name": "b", "final": True},
        {"name": "c", "final": True},
    ]
    variables = [{"name": "n", "max": 5}, {"name": "m", "min": 1, "max": 3}]
    plain = {
        "title": "T",
        "roles": ["x", "y"],
        "states": states,
        "transitions": [move],
        "variables": variables,
    }
    return msgspec.convert(plain, Template)


@pytest.mark.parametrize("name", source.BUNDLED)
def test_a_printed_template_passes_its_cases_and_has_no_warnings(name, tmp_path):
    (tmp_path / "own.toml").write_text(run("templates", name))
    (tmp_path / "own.cases.toml").write_text(run("templates", name, "--cases"))
    assert source.read(str(tmp_path / "own.toml")).template == source.read(name).template
    assert run("try", tmp_path / "own.toml").count("Passed: ") >= 2
    assert json.loads(run("explain", name, "--json"))["warnings"] == []


def test_the_try_command_reports_each_difference_from_the_expected_result(tmp_path):
    (tmp_path / "own.toml").write_text(BONUS.replace("value = 8", "value = 7"))
    cases = source.FOLDER / "readmission-bonus.cases.toml"
    failures = json.loads(run("try", tmp_path / "own.toml", cases, "--json", status=1))[0]["failures"]
    assert "step 2: expected guard_denied, but got success" in failures
    assert failures[-2:] == [
        "expected the state target_met, but got target_missed",
        "expected bonus to be 5000000, but got 0",
    ]
    (tmp_path / "bad.toml").write_text('[[cases]]\nname = "x"\nstate = "y"\nstep = 1\n')
    error = json.loads(run("try", "readmission-bonus", tmp_path / "bad.toml", "--json", status=1))["error"]
    assert (error["code"], "line 4" in str(error)) == ("agreements.bad_cases", True)


@pytest.mark.parametrize(
    ("old", "new", "line", "reason"),
    [
        (TIMEOUT, "", line_of(TIMEOUT) - 2, "could hold money for ever: it has no timeout"),
        (TIMEOUT, 'timeout = { to = "measuring" }', line_of(TIMEOUT) - 2, "its timeouts form a cycle"),
        (TIMEOUT, TIMEOUT + "\n#" + "x" * 8_192, line_of(TIMEOUT) + 1, "exceeds 8192 bytes"),
        (COHORT, COHORT + "\t" * 4_000, BONUS.count("\n"), "bytes as JSON, which exceeds 8192 bytes"),
        (TIMEOUT, "timeuot = 1", line_of(TIMEOUT), "unknown field `timeuot`"),
        (TIMEOUT, "timeout = = 1", line_of(TIMEOUT), "Invalid value"),
        ("value = 8", "value = 8.5", line_of("value = 8"), "Expected `int | null`"),
        ('to = "target_met"', 'to = "nowhere"', line_of('to = "target_met"'), "nowhere is not a state"),
        ('amount = "bonus"', 'amount = "patients"', line_of('amount = "bonus"'), "patients is not a term"),
        (COHORT, "context.arguments.age > 1", FIRST_GUARD, "attribute `arguments.age`"),
        (COHORT, "context.role > 1", FIRST_GUARD, "does not validate"),
        (COHORT, "1 >", FIRST_GUARD, "does not validate"),
        (COHORT, "principal is Party", FIRST_GUARD, "supports only numbers, roles and logic"),
        (COHORT, "context.now.contains(1)", FIRST_GUARD, "cannot call the method"),
        (COHORT, "if true then true else " * 20 + "true", FIRST_GUARD, "levels of nesting"),
        (COHORT, "(((((((( //\t))))))))\n" * 2 + "true", FIRST_GUARD, "levels of nesting"),
        (COHORT, "context.now.contains //\t1\n(1)", FIRST_GUARD, "cannot call the method"),
    ],
)
def test_a_bad_template_is_refused_with_its_line_and_reason(old, new, line, reason):
    with pytest.raises(Refused) as caught:
        source.parse(Path("own.toml"), BONUS.replace(old, new, 1).encode()).checked()
    assert caught.value.code == "agreements.bad_template"
    assert reason in caught.value.detail
    assert f"line {line}" in caught.value.detail


def test_a_comment_in_a_guard_can_contain_any_text():
    text = BONUS.replace("permit (", "// Prämie:\thöchstens 8 % (§ 3)\npermit (")
    commented = source.parse(Path("own.toml"), text.encode()).checked()
    assert sentences.explain(commented) == sentences.explain(source.read("readmission-bonus").template)


def test_a_guards_policies_are_listed_in_source_order():
    guard = "".join(f"permit (principal, action, resource) when {{ {n} > 0 }};" for n in range(11))
    assert [one[">"]["left"]["Value"] for _, one in analysis.policies(guard)] == list(range(11))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_is_the_same_template(encoding):
    raw = BONUS.replace("\n", "\r\n").encode(encoding)
    assert source.parse(Path("own.toml"), raw).checked() == source.read("readmission-bonus").template


def test_explain_writes_sentences_and_finds_dead_states(tmp_path):
    found = json.loads(run("explain", "readmission-bonus", "--json"))["sentences"]
    assert (
        'In the state "measuring", the auditor can choose "report target met", stating patients and readmissions. '
        "This is allowed only if the stated value of patients is at least the agreed minimum cohort and the stated "
        "value of readmissions times 100 is at most the stated value of patients times the agreed maximum percentage. "
        'The state becomes "target met".'
    ) in found
    assert 'In the state "target met", the insurer pays the hospital the agreed bonus, at most once.' in found
    broken = BONUS.replace(COHORT, "context.arguments.patients > 1000000", 1) + '[[states]]\nname = "stuck"\n'
    (tmp_path / "own.toml").write_text(broken)
    found = json.loads(run("explain", tmp_path / "own.toml", "--json", status=1))
    assert [one.rpartition(": ")[2] for one in found["warnings"]] == [
        "the guard of report_target_met can never be true",
        "the state target_met cannot be reached",
        "the state stuck cannot be reached",
        "the state stuck cannot be left",
    ]
    assert "could hold money for ever" in found["errors"][0]


@pytest.mark.parametrize(
    ("condition", "text"),
    [
        ("true || false && true", "true or (false and true)"),
        ("(true || false) && true", "(true or false) and true"),
        ("1 - (2 - 3) == (4 + 5) * 6", "1 minus (2 minus 3) is (4 plus 5) times 6"),
        ('!(context.role == "x")', 'not (the sender\'s role is "x")'),
    ],
)
def test_the_english_description_of_a_guard_preserves_operator_precedence(condition, text):
    template = with_guard(condition)
    assert f"only if {text}. " in sentences.describe_transition(template, template.transitions[0])


NUMBERS = st.recursive(
    st.sampled_from(["context.arguments.n", "context.variables.m", "0", "2", "7"]),
    lambda inner: (
        st.builds("({} {} {})".format, inner, st.sampled_from("+-*"), inner) | inner.map("-({})".format)
    ),
    max_leaves=3,
)
CONDITIONS = st.recursive(
    st.builds("({} {} {})".format, NUMBERS, st.sampled_from(["<", "<=", "==", "!=", ">", ">="]), NUMBERS)
    | st.sampled_from(['(context.role == "x")', '(context.role == "z")']),
    lambda inner: (
        st.builds("({} {} {})".format, inner, st.sampled_from(["&&", "||"]), inner)
        | inner.map("!({})".format)
        | st.builds("(if {} then {} else {})".format, inner, inner, inner)
    ),
    max_leaves=3,
)


@settings(max_examples=40, deadline=None, derandomize=True)
@given(CONDITIONS)
def test_the_analysis_agrees_with_cedar_on_every_input(condition):
    template = with_guard(condition)
    guard, schema = template.transitions[0].guard, guards.schema(["n", "m"], ["n"])
    contexts = (
        {
            **dict.fromkeys(guards.NUMBERS, 0),
            "role": role,
            "variables": {"n": 0, "m": m},
            "arguments": {"n": n},
        }
        for role in "xy"
        for n in range(6)
        for m in range(1, 4)
    )
    is_possible = any(guards.decide(guard, schema, one) == "allow" for one in contexts)
    assert (analysis.findings(template) == []) == is_possible


@pytest.mark.parametrize(
    "condition",
    ["(" * 15 + "1" + "+1" * 55 + ")" * 15 + ">0", "1" + "*1" * 72 + ">0", "!(" * 15 + "false" + ")" * 15],
)
def test_the_deepest_guards_need_little_stack(condition):
    guard, schema, results = with_guard(condition).transitions[0].guard, guards.schema([], []), []
    context = {**dict.fromkeys(guards.NUMBERS, 0), "role": "x", "variables": {}, "arguments": {}}
    assert guards.subset_problem(guard) is None
    before = threading.stack_size(1024 * 1024)
    try:
        thread = threading.Thread(
            target=lambda: results.extend(
                [guards.validation_errors(guard, schema), guards.decide(guard, schema, context)]
            )
        )
        thread.start()
    finally:
        threading.stack_size(before)
    thread.join()
    assert results == [[], "allow"]


def test_cedars_go_implementation_decides_every_bundled_guard_the_same_way():
    requests = record_cedar_go.requests()
    bundled = {one.guard for name in source.BUNDLED for one in source.read(name).template.transitions} - {
        None
    }
    for outcome in ("allow", "deny"):
        assert bundled <= {one["guard"] for one in requests if one["decision"] == outcome}
    assert "error" in {one["decision"] for one in requests}
    assert requests == json.loads(record_cedar_go.RECORDED.read_text())
