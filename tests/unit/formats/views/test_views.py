"""The rows of a view, its validation and its limits."""

import pytest

from consilium.formats import views
from consilium.ledger.errors import Refused

ID = {"name": "id", "path": "id"}
PATIENTS = [
    {"resourceType": "Patient", "id": "a", "name": [{"given": ["Ada", "Eve"]}], "telecom": [{"value": "1"}]},
    {"resourceType": "Patient", "id": "b"},
    {"resourceType": "Observation", "id": "c"},
]


def rows(*select, resources=PATIENTS, **others):
    return list(
        views.run(views.view_of({"resource": "Patient", "select": list(select), **others}), resources)
    )


def column(path, name="value"):
    return {"column": [{"name": name, "path": path}]}


def test_selects_give_a_cross_product_and_unions_concatenate_rows():
    given = {"forEach": "name.given", **column("$this")}
    assert rows({"column": [ID]}, given) == [("a", "Ada"), ("a", "Eve")]
    union = {"column": [ID], "unionAll": [given, {"forEachOrNull": "telecom", **column("value")}]}
    assert rows(union) == [("a", "Ada"), ("a", "Eve"), ("a", "1"), ("b", None)]


def test_an_empty_for_each_or_null_makes_its_nested_columns_null():
    nested = {"forEachOrNull": "name", "select": [{"forEach": "given", **column("'constant'")}]}
    assert rows(nested) == [("constant",), ("constant",), (None,)]


def test_a_where_clause_can_use_constants():
    constant = [{"name": "wanted", "valueString": "b"}]
    assert rows({"column": [ID]}, constant=constant, where=[{"path": "id = %wanted"}]) == [("b",)]


@pytest.mark.parametrize(
    ("view", "message"),
    [
        ({"resource": "Patients"}, "resource: expected"),
        ({"select": []}, "select: a view must have"),
        ({"wher": []}, "ViewDefinition.wher: the element is unknown"),
        ({"select": [{"forEach": 1}]}, "select[0].forEach: expected a FHIRPath"),
        ({"select": [{"forEach": "@@"}]}, "select[0].forEach: unexpected '@' at character 1"),
        ({"select": [{"forEach": "name", "repeat": ["name"]}]}, "select[0]: use only one"),
        (
            {"select": [{"column": [ID]}, {"column": [ID]}]},
            "select[1].column[0].name: the column id is already",
        ),
        ({"select": [column("id", "a b")]}, "select[0].column[0].name: expected a letter"),
        ({"select": [column("id.matches('a')")]}, "select[0].column[0].path: the function matches()"),
        ({"select": [column("id.ofType(Text)")]}, "select[0].column[0].path: ofType() needs a FHIR type"),
        (
            {"select": [column("(" * 500 + "1" + ")" * 500)]},
            "select[0].column[0].path: the expression is nested",
        ),
        ({"select": [column("1" + "+1" * 900)]}, "select[0].column[0].path: the expression is nested"),
        ({"select": [column("a" * 2_001)]}, "select[0].column[0].path: the expression has more"),
        ({"select": [{"unionAll": [column("id"), column("id", "b")]}]}, "select[0].unionAll[1]: each branch"),
        ({"constant": [{"name": "a", "valueDate": "2021-02-30"}]}, "constant[0].valueDate: the value is not"),
        ({"where": [{"path": "%missing"}]}, "where[0].path: the constant %missing is not defined"),
    ],
)
def test_the_error_for_an_invalid_view_names_the_faulty_element(view, message):
    with pytest.raises(Refused) as refused:
        views.view_of({"resource": "Patient", "select": [{"column": [ID]}], **view})
    assert refused.value.code == "views.invalid"
    assert refused.value.detail.startswith(message)


def test_an_evaluation_error_names_the_element_and_no_value():
    with pytest.raises(Refused, match=r"select\[0\]\.column\[0\]\.path") as refused:
        rows(column("name.given"))
    assert "Ada" not in refused.value.detail
    with pytest.raises(Refused, match=r"where\[0\]\.path: the result must be one boolean"):
        rows({"column": [ID]}, where=[{"path": "id"}])


@pytest.mark.parametrize(
    "select",
    [
        [{"forEach": "name.given", **column("$this", f"c{number}")} for number in range(20)],
        [{"repeat": ["$this"], "column": [ID]}],
        [column("id" + ".select($this & $this)" * 40)],
        [column("id" + ".select($this.combine($this))" * 40 + ".count()")],
        [column("'aaaaaaaaaa'" + ".select(replace('a', $this))" * 5)],
    ],
)
def test_a_view_that_grows_without_bound_is_stopped(select):
    with pytest.raises(Refused, match=r"views\.over_limit"):
        rows(*select)


def test_one_step_budget_limits_the_evaluation_of_all_resources():
    view = views.view_of({"resource": "Patient", "select": [{"column": [ID]}]})
    assert len(list(views.run(view, PATIENTS, views.Budget(100)))) == 2
    with pytest.raises(Refused, match="more than 100 steps"):
        list(views.run(view, PATIENTS * 50, views.Budget(100)))
