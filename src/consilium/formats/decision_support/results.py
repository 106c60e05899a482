"""Find the newest recent results that the built-in rules need, and convert them to the rules' units."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Final, NamedTuple

from consilium.formats.clinical.records import own_date
from consilium.formats.decision_support.cards import ChartRecord
from consilium.formats.fhir import values
from consilium.formats.fhir.display import ClinicalDate, clinical_date
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import LOINC, Concept, Quantity, Truth
from consilium.formats.terminology.analytes import ANALYTES
from consilium.formats.terminology.statuses import occurred


class Test(NamedTuple):
    """A test's unit, how long a result counts, and its LOINC codes. `names` matches a result without a LOINC code, and
    `same_units` matches the lower-case units that need no conversion.
    """

    unit: str
    recent_days: int
    loinc: str
    names: str
    same_units: str


_COUNT_UNITS: Final = r"10\*3/ul|10\*9/l|/nl|g/l"
TESTS: Final = {
    "potassium": Test(
        "mmol/L", 90, "2823-3 6298-4 32713-0 39789-3 39790-1 77142-8", "potassium|kalium|k", "m(mol|eq|val)/l"
    ),
    "sodium": Test("mmol/L", 30, ANALYTES["sodium"].loinc, "sodium|natrium|na", "m(mol|eq|val)/l"),
    "creatinine": Test(
        "mg/dL", 365, f"{ANALYTES['creatinine'].loinc} 77140-2 21232-4", "[ck]reatinine?", "mg/dl"
    ),
    "eGFR": Test(
        "mL/min",
        365,
        "33914-3 48642-3 48643-1 50044-7 50210-4 50384-7 62238-1 69405-9 77147-7 88293-6 88294-4 94677-2 98979-8 "
        "98980-6 2164-2 35591-7",
        r"(estimated )?(e?gfr|glomerular filtration rate)\b.*|creatinine clearance",
        r"ml/min(.*1[.,]73.*)?",
    ),
    "INR": Test("", 14, "6301-6 34714-6 46418-0 38875-1", "inr", r"1?|\{?(inr|ratio)\}?"),
    "platelets": Test("10*9/L", 30, "777-3 26515-7 778-1", "platelets?( count)?|thrombozyten", _COUNT_UNITS),
    "neutrophils": Test("10*9/L", 30, "751-8 26499-4 753-4", "absolute neutrophil count|anc", _COUNT_UNITS),
    "ALT": Test("U/L", 90, "1742-6 1743-4 1744-2", "ala?t|s?gpt|alanine aminotransferase", r"(u|\[iu\])/l"),
    "QTc": Test("ms", 90, "8636-3 76634-5 76635-2", "qtc[bf]?( interval)?", "ms(ec)?"),
}
AGE: Final = "age"
_BY_LOINC: Final = {code: name for name, test in TESTS.items() for code in test.loinc.split()}
_BY_NAME: Final = re.compile("|".join(f"(?P<{name}>{test.names})" for name, test in TESTS.items()))
_BESIDE_NAME: Final = re.compile(r"\b(?:serum|plasma|blood|level|in|im|or|s|p)\b|\W")
_TEXT_VALUE: Final = re.compile(r"([<>]=?)? ?(\d{1,6}(?:\.\d{1,6}|,\d\d?)?) ?(\D.{0,30})?")
_REVERSED: Final = str.maketrans("<>", "><")
_ADULT_YEARS: Final = 18


class Result(NamedTuple):
    """A result in its test's unit. `quantity` is None if its value or its unit cannot be read."""

    record: ChartRecord
    taken: ClinicalDate
    quantity: Quantity | None
    description: str


def recent_results(
    observations: Sequence[ChartRecord], patients: Sequence[ChartRecord], today: date
) -> dict[str, list[Result]]:
    """Return each test's results that nothing has superseded, newest first. The patient's age counts as a test.

    Only a later result that is confirmed and readable supersedes another. A creatinine counts as an estimated GFR,
    unless the laboratory reported its own for the same time.
    """
    results_by_test: dict[str, list[Result]] = {}
    for record in observations:
        for test, result in _results_in(record, today):
            results_by_test.setdefault(test, []).append(result)
    age_years, is_female = _ADULT_YEARS, any(record.resource.get("gender") == "female" for record in patients)
    for record in sorted(patients, key=lambda record: (record.is_confirmed, record.recorded_ms)):
        if birth := clinical_date(record.resource.get("birthDate")):
            age_years = (
                today.year
                - birth.start.year
                - ((today.month, today.day) < (birth.start.month, birth.start.day))
            )
            results_by_test[AGE] = [Result(record, birth, Quantity(Decimal(age_years)), f"age {age_years}")]
    reported_times = {
        result.taken.start for result in results_by_test.get("eGFR", ()) if _is_reliable(result)
    }
    for creatinine in results_by_test.pop("creatinine", ()):
        if creatinine.taken.start not in reported_times:
            results_by_test.setdefault("eGFR", []).append(_estimated_gfr(creatinine, age_years, is_female))
    return {test: _newest(results) for test, results in results_by_test.items()}


def date_of(record: ChartRecord, today: date) -> ClinicalDate:
    """Return a record's own date, or else the day on which it was recorded."""
    day = date.fromisoformat(record.day) if record.day else today
    return own_date(record.resource) or ClinicalDate(day.isoformat(), datetime.combine(day, time(), UTC))


def _results_in(record: ChartRecord, today: date) -> Iterator[tuple[str, Result]]:
    resource = record.resource
    for element in (resource, *values.parts(resource.get("component"))):
        test = _test_of(Concept.of(element.get("code")))
        if (
            not test
            or occurred(resource) is Truth.NO
            or not any(name.startswith("value") for name in element)
        ):
            continue
        taken = date_of(record, today)
        # A result from another time zone may be dated tomorrow.
        if -1 <= (today - taken.start.date()).days <= TESTS[test].recent_days:
            stated = _stated_quantity(element)
            value_text = (
                f"{stated.comparator}{float(stated.value):g} {stated.unit}".strip()
                if stated
                else "without a number"
            )
            quantity = _converted(stated, test) if stated else None
            yield test, Result(record, taken, quantity, f"{test} {value_text} on {taken.iso[:10]}")


def _test_of(concept: Concept) -> str | None:
    if loinc_codes := [code.code for code in concept.codes if code.system == LOINC]:
        return next(filter(None, map(_BY_LOINC.get, loinc_codes)), None)
    names = (" ".join(_BESIDE_NAME.sub(" ", name[:200].casefold()).split()) for name in concept.names)
    return next((name_match.lastgroup for name_match in map(_BY_NAME.fullmatch, names) if name_match), None)


def _stated_quantity(element: Resource) -> Quantity | None:
    if text_match := _TEXT_VALUE.fullmatch(values.text(element.get("valueString")).strip()):
        comparator, number, unit = text_match.groups("")
        return Quantity.of({"comparator": comparator, "value": number.replace(",", "."), "unit": unit})
    return Quantity.of(element.get("valueQuantity"))


def _converted(quantity: Quantity, test: str) -> Quantity | None:
    if quantity.value < 0 or (quantity.value == 0 and test in ANALYTES):
        return None
    if re.fullmatch(TESTS[test].same_units, quantity.unit.casefold()):
        return Quantity(quantity.value, "", quantity.comparator)
    converted_quantity = quantity.to(TESTS[test].unit, test)
    return converted_quantity._replace(unit="") if converted_quantity else None


def _estimated_gfr(creatinine: Result, age_years: int, is_female: bool) -> Result:
    """Apply the CKD-EPI equation of 2021. It overestimates for a child, and if the age or the sex is unknown."""
    if creatinine.quantity is None:
        return creatinine
    threshold, exponent, factor = (0.7, -0.241, 1.012) if is_female else (0.9, -0.302, 1.0)
    ratio = float(creatinine.quantity.value) / threshold
    rate = round(
        142 * ratio ** (exponent if ratio < 1 else -1.2) * 0.9938 ** max(age_years, _ADULT_YEARS) * factor
    )
    comparator = creatinine.quantity.comparator.translate(_REVERSED)
    return creatinine._replace(
        quantity=Quantity(Decimal(rate), "", comparator),
        description=f"{creatinine.description} (eGFR {comparator}{rate} by the equation for adults)",
    )


def _is_reliable(result: Result) -> bool:
    return result.quantity is not None and result.record.is_confirmed


def _newest(results: list[Result]) -> list[Result]:
    results = sorted(results, key=lambda result: result.taken.start, reverse=True)
    newest = next(filter(_is_reliable, results), results[-1]).taken
    return [
        result
        for result in results
        if result.taken.start >= newest.start or newest.iso.startswith(result.taken.iso)
    ]
