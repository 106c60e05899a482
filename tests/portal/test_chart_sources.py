"""Every dose, value, unit and status on the page equals its source, in generated charts and in real exports."""

from __future__ import annotations

import json
import re
from collections import Counter
from decimal import Decimal

import pytest
from playwright.async_api import expect

from consilium.testkit.synthetic.patients import generate_bundle
from tests.portal.mounted import Record

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600), pytest.mark.extended]

UNITS = {
    "1": "",
    "Cel": "°C",
    "[degF]": "°F",
    "kg/m2": "kg/m²",
    "mm[Hg]": "mmHg",
    "[lb_av]": "lb",
    "[in_i]": "in",
    "[pH]": "pH",
    "mL/min/{1.73_m2}": "mL/min/1.73 m²",
}
"""The UCUM codes that the page writes as people do. The other notations are in `unit_of`."""
COMPARATORS = {"<": "less than ", "<=": "at most ", ">": "more than ", ">=": "at least ", None: ""}
STATUSES = {"unknown": "status unknown", "remission": "in remission"}
"""The statuses whose words differ from their code."""
MISTAKES = re.compile(r"undefined|NaN|\[object|Invalid Date|\b(chart|records|availability)\.[a-z]+\b(?![./])")
READ_LINES = """(selector) => [...document.querySelectorAll(selector)].map((line) => {
  const texts = (part) => [...line.querySelectorAll(part)].map((element) => element.textContent.trim());
  return {
    id: line.dataset.record,
    title: texts(".name-of, th")[0],
    value: line.querySelector("summary, .heading, td.latest, td")?.querySelector(".value")?.textContent ?? "",
    rows: texts("table.panel .value"),
    status: texts("dd.status")[0] ?? "",
    badges: texts(".badge"),
    provenance: texts(".meta, .date, .source, time").join(" "),
    text: line.textContent,
  };
})"""
READ_CELLS = """() => [...document.querySelectorAll(".flowsheet td[data-record]")].map((cell) => {
  const [amount, unit] = [cell.querySelector(".value"), cell.parentElement.querySelector("th .meta")]
    .map((part) => part.textContent);
  const converted = cell.querySelector("[title^='Converted from ']")?.title.replace("Converted from ", "");
  const isNumber = /^((less|more) than |at (least|most) )?-?[\\d./]+$/.test(amount);
  const value = converted ?? (isNumber ? `${amount} ${unit}`.trim() : amount);
  return { id: cell.dataset.record, value, text: cell.textContent };
})"""
TIMELINE = "cs-paged-entries > ul > li"


class Digits(str):
    """A JSON number, with the digits that its source wrote."""


def dump(value):
    if isinstance(value, dict):
        return "{" + ",".join(f"{json.dumps(key)}:{dump(member)}" for key, member in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(dump, value)) + "]"
    return str(value) if isinstance(value, Digits) else json.dumps(value)


def load(text):
    entries = json.loads(text, parse_float=Digits, parse_int=Digits)["entry"]
    resources = [entry["resource"] for entry in entries]
    return resources, [Record(dump(entry["resource"]), entry.get("fullUrl", "")) for entry in entries]


def unit_of(quantity):
    unit = (quantity.get("unit") or quantity.get("code") or "").strip()
    if unit in UNITS:
        return UNITS[unit]
    unit = re.sub(r"\[i?[IU]+\]", "IU", re.sub(r"[{}]", "", unit))
    unit = re.sub(r"(^|/)u(L|l|mol|g)\b", r"\1µ\2", unit)
    raised = str.maketrans("0123456789", "⁰¹²³⁴⁵⁶⁷⁸⁹")
    return re.sub(
        r"^10[*^](\d+)", lambda match: "\N{MULTIPLICATION SIGN} 10" + match[1].translate(raised), unit
    )


def written(quantity):
    digits = format(Decimal(quantity["value"]), "f")
    return f"{COMPARATORS[quantity.get('comparator')]}{digits} {unit_of(quantity)}".strip()


def squeeze(text):
    return " ".join(text.split())


def contains(text, amount):
    """Return whether the text has the amount, and not merely a longer number that includes it."""
    return re.search(rf"(?<![\d.]){re.escape(squeeze(amount))}(?!\.?\d)", squeeze(text)) is not None


def expected_values(element):
    """Return the texts of which a result's value must equal one, or None if the test has no rule for its type."""
    if "value" in element.get("valueQuantity", {}):
        return {written(element["valueQuantity"])}
    if "valueString" in element:
        return {squeeze(element["valueString"])}
    concept = element.get("valueCodeableConcept", {})
    names = {concept.get("text"), *(coding.get("display") for coding in concept.get("coding", []))} - {None}
    return {squeeze(form) for name in names for form in (name, re.sub(r" \([a-z /]+\)$", "", name))} or None


def is_rounded(shown, exact):
    """Return whether a list shows a value with many digits to within half a percent, or to a whole number."""
    numbers = [re.fullmatch(r"(\D*?)(-?[\d.]+)(.*)", squeeze(text)) for text in (shown, exact)]
    if not all(numbers) or numbers[0].group(1, 3) != numbers[1].group(1, 3) or len(numbers[1][2]) < 7:
        return False
    rounded, value = (Decimal(number[2]) for number in numbers)
    return abs(rounded - value) <= max(abs(value) / 200, Decimal("0.5") * ("mmHg" in exact))


def is_among(shown, values):
    return any(squeeze(shown) == value or is_rounded(shown, value) for value in values or ())


def check_dosage(resource, line, checked):
    shown = line["value"]
    if shown.startswith("This dosage cannot be summarised"):
        assert any("Read the source" in badge for badge in line["badges"])
        checked["dosages that refer to their source"] += 1
        return
    steps = resource.get("dosageInstruction") or resource.get("dosage") or []
    for step in steps if isinstance(steps, list) else []:
        doses = [
            one["doseQuantity"]
            for one in step.get("doseAndRate", [])
            if "value" in one.get("doseQuantity", {})
        ]
        repeat = step.get("timing", {}).get("repeat", {})
        numbers = [repeat[name] for name in ("frequency", "period") if Decimal(repeat.get(name, 1)) > 2]
        assert squeeze(step.get("text", "")) in squeeze(shown)
        for amount in [*map(written, doses), *(format(Decimal(one).normalize(), "f") for one in numbers)]:
            assert contains(shown, amount) or contains(shown, re.sub(r"\.0+\b", "", amount)), amount
            checked["doses"] += 1


def status_codes(resource):
    for name in ("status", "lifecycleStatus", "clinicalStatus", "verificationStatus"):
        value = resource.get(name)
        codes = (
            [value]
            if isinstance(value, str)
            else [one.get("code", "") for one in (value or {}).get("coding", [])]
        )
        yield from [code.lower() for code in codes if re.fullmatch("[A-Za-z-]+", code)][:1]


def check_line(resource, line, checked):
    assert line["title"]
    assert re.search(r"\d{4}.*Riverside", line["provenance"], re.DOTALL)
    assert not MISTAKES.search(line["text"]) or MISTAKES.search(dump(resource))
    if values := expected_values(resource):
        assert is_among(line["value"], values)
        assert any(value in squeeze(line["text"]) for value in values), "the details lack the exact value"
        checked["values"] += 1
    for component in resource.get("component", []):
        if values := expected_values(component):
            assert values & set(map(squeeze, line["rows"]))
            checked["values"] += 1
    check_dosage(resource, line, checked)
    if words := [STATUSES.get(code, code.replace("-", " ")) for code in status_codes(resource)]:
        assert line["status"].lower().replace("-", " ") in words
        checked["statuses"] += 1


def check_all(lines, resources, check):
    failures = []
    for line in lines:
        resource = resources[int(line["id"][1:])]
        try:
            check(resource, line)
        except AssertionError as error:
            failures.append(f"{str(error)[:200]}\n{squeeze(line['text'])[:300]}\n{dump(resource)[-600:]}")
    assert not failures, f"{len(failures)} lines differ:\n" + "\n\n".join(failures[:3])


async def check_chart(mounted, text, checked):
    page = mounted.page
    resources, records = load(text)

    def check_record(resource, line):
        check_line(resource, line, checked)

    def check_result(resource, line):
        values = [expected_values(element) for element in (resource, *resource.get("component", []))]
        if pressure := re.fullmatch(r"([\d.]+)/([\d.]+)( .*)", line["value"]):
            shown = [pressure[1] + pressure[3], pressure[2] + pressure[3]]
            matches = [any(is_among(part, expected) for expected in values) for part in shown]
            assert all(matches) if resource.get("component") else matches[0]
        else:
            value = re.sub(r"^\D*(?:stolic|pressure)\D*", "", line["value"], flags=re.IGNORECASE)
            assert None in values[bool(values[1:]) :] or any(
                is_among(line["value"], expected) or is_among(value, expected) for expected in values
            )
        checked["table"] += 1

    await mounted.show(records, tab="medications")
    current = await page.evaluate(READ_LINES, ".current li")
    check_all(current, resources, lambda resource, line: check_dosage(resource, line, checked))

    await mounted.show(records, "link", "results")
    await mounted.expand("table.results:not(.values) > tbody > tr > th > [aria-expanded=false]")
    check_all(await page.evaluate(READ_LINES, "table.results tr[data-record]"), resources, check_result)

    await mounted.show(records, tab="results")
    for part in (1, 2):
        await mounted.page.locator(f".segments button:nth-child({part})").dispatch_event("click")
        await mounted.expand("[data-section=tests] footer button")
        check_all(await page.evaluate(READ_CELLS), resources, check_result)

    await mounted.show(records, "patient", "timeline")
    await mounted.expand("button.more")
    await mounted.expand(f"{TIMELINE} > cs-entry > details:not([open]) > summary")
    check_all(await page.evaluate(READ_LINES, TIMELINE), resources, check_record)

    # The saved page also has the records that the timeline shows inside others, or only on request.
    await mounted.show_saved_page()
    lines = await page.evaluate(READ_LINES, "[data-section=timeline] li")
    assert len(lines) == len(records)
    check_all(lines, resources, check_record)


def exports(test_data, folder):
    files = sorted((test_data / folder).glob("*.json"))
    if not files:
        pytest.skip(f"no charts in {test_data / folder}: set CONSILIUM_TEST_DATA to a folder that has them")
    return files


async def check_charts(mounted, texts):
    checked = Counter()
    # Nothing here depends on layout, which would take most of the time.
    await mounted.page.locator(".page").evaluate("(page) => { page.hidden = true; }")
    for text in texts:
        await check_chart(mounted, text, checked)
    print(dict(checked))
    assert min(checked[name] for name in ("values", "statuses", "table")) > 0
    return checked


async def test_the_displayed_chart_matches_its_generated_fhir_bundle(chart):
    await check_charts(chart, [generate_bundle(seed=3)])


@pytest.mark.parametrize("folder", ["synthea", "fhir-exports"])
async def test_displayed_charts_match_their_real_fhir_exports(chart, test_data, folder):
    checked = await check_charts(chart, [path.read_text("utf-8") for path in exports(test_data, folder)])
    assert checked["doses"] > 10 * checked["dosages that refer to their source"]


async def check_first_screen(mounted, text):
    page = mounted.page
    resources, records = load(text)
    for reader in ("link", "patient"):
        await mounted.show(records, reader)
        for name in ("allergies.current", "medications.current"):
            await expect(mounted.section(name)).to_be_in_viewport(ratio=1)

    # On a phone, the banner has the allergies, and the medications begin below it.
    await page.set_viewport_size({"width": 390, "height": 844})
    for reader in ("link", "patient"):
        await mounted.show(records, reader)
        await expect(page.locator(".alerts")).to_be_in_viewport(ratio=1)
        await expect(mounted.section("medications.current").locator("li, p").first).to_be_in_viewport(ratio=1)
    await page.set_viewport_size({"width": 1440, "height": 900})

    # A click on the tab and a click on a test show every value. A third click opens its details.
    await mounted.show(records, "link")
    await mounted.open_tab("Results")
    await mounted.expand("table.results:not(.values) > tbody > tr > th > [aria-expanded=false]")
    shown = await page.locator("[data-record]").evaluate_all(
        "(rows) => rows.flatMap((row) => Object.values(row.dataset))"
    )
    results = {f"r{index}" for index, one in enumerate(resources) if one["resourceType"] == "Observation"}
    assert results
    assert results <= set(shown)
    await page.locator("table.values button").first.click()
    await expect(page.locator("table.values dd.status")).to_have_text("Final")


async def test_a_generated_chart_begins_with_allergies_and_medications(chart):
    await check_first_screen(chart, generate_bundle(seed=3))


async def test_the_largest_chart_begins_with_allergies_and_medications(chart, test_data):
    largest = max(exports(test_data, "synthea"), key=lambda path: path.stat().st_size)
    await check_first_screen(chart, largest.read_text("utf-8"))
