"""FHIRPath expressions, compared with fhirpathpy where it implements them."""

from decimal import Decimal

import fhirpathpy
import pytest
from fhirpathpy.models import models
from hypothesis import given, strategies as st

from consilium.formats import views
from consilium.ledger.errors import Refused

PATIENT = {
    "resourceType": "Patient",
    "id": "p1",
    "active": True,
    "birthDate": "1980-02",
    "_birthDate": {"extension": [{"url": "urn:time", "valueDateTime": "1980-02-03T10:00:00+02:00"}]},
    "multipleBirthInteger": 2,
    "name": [
        {"use": "official", "family": "Okafor", "given": ["Ada", "Ngozi"]},
        {"use": "maiden", "family": "Eze", "given": ["Ada"]},
    ],
    "generalPractitioner": [
        {"reference": "https://example.org/fhir/Practitioner/d1/_history/2"},
        {"reference": "Organization/o1"},
        {"reference": "Practitioner?identifier=http://x/Y/z"},
        {"display": "Dr Lee"},
    ],
}


def values(path):
    column = {"name": "value", "path": path, "collection": True}
    (row,) = views.rows_of(views.view_of({"resource": "Patient", "select": [{"column": [column]}]}), PATIENT)
    return row[0]


@pytest.mark.parametrize(
    "path",
    [
        *("Patient.name.given", "name[1].family", "name[5]", "name.given.distinct()", "name.given.count()"),
        *("name.where(use = 'official').given.first()", "name.exists(use = 'old')", "telecom.empty()"),
        *("name.all(family.exists())", "name.select(given.last() & ' ' & family)", "name.given.join(', ')"),
        *("name.given.join()", "telecom.value.join(',')", "name.given.where($this != 'Ada')", "name.tail()"),
        *("name.given.skip(1).take(1)", "name.family | name.family", "name.family.combine(name.family)"),
        *("'Ada' in name.given", "name.given contains 'Eve'", "{} and false", "{} or true", "{} and true"),
        *("true xor true", "false implies {}", "{} implies false", "active.not()", "1 + 2 * 3 - 4", "7 / 2"),
        *("7 div 2", "7 mod 2", "1 / 0", "-2 + multipleBirth", "multipleBirth.ofType(integer)", "1 = 1.0"),
        *("multipleBirth.ofType(boolean)", "multipleBirth is integer", "'a B' ~ 'A b'", "name = name"),
        *("iif(active, 'yes', 'no')", "id.startsWith('p')", "id.upper()", "id.length()", "id.substring(1)"),
        *("id.replace('p', 'q')", "id.indexOf('1')", "'a,b'.split(',')", "'12'.toInteger()", "2.5.floor()"),
        *("@2020-01-01 < @2020-02", "@2020-01-01 = @2020-01", "@T10:00:00 < @T11:00:00", r"'it\'s\u0021'"),
        "@2020-01-01T12:00:00+02:00 = @2020-01-01T10:00:00Z",
    ],
)
def test_an_expression_agrees_with_fhirpathpy(path):
    assert values(path) == fhirpathpy.evaluate(PATIENT, path, {}, models["r4"])


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("getResourceKey()", ["p1"]),
        ("generalPractitioner.getReferenceKey()", ["d1", "o1"]),
        ("generalPractitioner.getReferenceKey(Organization)", ["o1"]),
        ("birthDate.extension('urn:time').value.ofType(dateTime)", ["1980-02-03T10:00:00+02:00"]),
        ("birthDate.highBoundary()", ["1980-02-29"]),
        ("birthDate.lowBoundary(4)", ["1980"]),
        ("birthDate < '1990-01-01'", [True]),
        ("@2020-01-01T08:30+01:00.highBoundary()", ["2020-01-01T08:30:59.999+01:00"]),
        ("@T08.lowBoundary()", ["08:00:00.000"]),
        ("1.587.lowBoundary()", [Decimal("1.5865")]),
        ("1.587.highBoundary(2)", [Decimal("1.59")]),
        ("(-1.587).lowBoundary()", [Decimal("-1.5875")]),
        ("name.use.ofType(string)", []),
        ("name.use.ofType(code)", ["official", "maiden"]),
        ("name.use.first() is string", [True]),
        ("birthDate.extension('urn:time').value.toDate()", ["1980-02-03"]),
        ("'1980-02-03'.toDateTime() is dateTime", [True]),
        ("id.toDate()", []),
        ("'No'.toBoolean() | 1.toBoolean() | id.toBoolean()", [False, True]),
        ("name.given.intersect('Ada' | 'Eve')", ["Ada"]),
        ("name.given.exclude('Ngozi')", ["Ada", "Ada"]),
        ("active.allFalse() | (active | false).anyFalse()", [False, True]),
        ("id.single()", ["p1"]),
        ("true = 1", [False]),
        ("99999999999999999999 * 99999999999999999999", []),
    ],
)
def test_an_expression_gives_its_specified_result(path, expected):
    assert values(path) == expected


PIECES = [
    "name",
    "given",
    "birthDate",
    "active",
    "1",
    "2.5",
    "'a'",
    "@2020",
    "@T10",
    "{}",
    "$this",
    "%resource",
    ".",
    ".",
    ".",
    "(",
    ")",
    "[",
    "]",
    ",",
    "+",
    "-",
    "*",
    "/",
    "&",
    "|",
    "=",
    "~",
    "<",
    "and",
    "in",
    "is",
    "where(",
    "first()",
    "join(",
    "substring(",
    "round(",
    "lowBoundary(",
    "toString()",
    "toInteger()",
    "ofType(",
    "string",
    "iif(",
    "abs()",
]


@given(st.lists(st.sampled_from(PIECES), max_size=7))
def test_any_expression_returns_values_or_an_error_that_names_its_column(pieces):
    try:
        outcome = type(values(" ".join(pieces))).__name__
    except Refused as refused:
        outcome = refused.detail.partition(":")[0]
    assert outcome in ("list", "select[0].column[0].path")
