"""The staff's chart with given records: its states, its banner, and its flowsheet."""

from __future__ import annotations

import re

import pytest
from playwright.async_api import expect

from tests.portal.charts import allergy, medication, open_section
from tests.portal.mounted import Record

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300), pytest.mark.extended]

PATIENT = {
    "resourceType": "Patient",
    "name": [{"family": "Halvorsen", "given": ["Margit"]}],
    "birthDate": "1944-03-14",
}


def result(code, name, day, value, unit="mmol/L", flag="N", status="final"):
    return {
        "resourceType": "Observation",
        "status": status,
        "code": {"coding": [{"system": "http://loinc.org", "code": code}], "text": name},
        "effectiveDateTime": day,
        "valueQuantity": {"value": value, "unit": unit},
        "interpretation": [{"coding": [{"code": flag}]}],
    }


RECORDS = [
    PATIENT,
    allergy("Penicillin") | {"criticality": "high"},
    *(medication(f"Medicine {letter}") for letter in "ABCDEFGHIJKLMNOPQRSTUVWX"),
    result("2823-3", "Potassium", "2026-12-25", 6.3, flag="HH"),
    Record(result("2823-3", "Potassium", "2026-12-01", 4.9, status="corrected"), source="oak"),
    result("2823-3", "Potassium", "2019-05-01", 4.1),
    result("718-7", "Hemoglobin", "2026-12-25", 13, "g/dL"),
    Record(result("718-7", "Hemoglobin", "2026-12-01", 124, "g/L"), source="oak"),
]


async def test_each_state_has_one_line_and_an_honest_empty_list(chart):
    line, allergies = chart.page.locator(".answers"), chart.page.locator(".alerts")
    failure = {"code": "gateway.unreachable"}
    for fields, line_text, allergy_text in (
        ({}, "Oak Clinic and Riverside answered at 12:00.", "No allergies recorded"),
        ({"isArriving": True}, "still arriving", "Loading"),
        ({"failure": failure}, "Some records did not load.", "None in the records that loaded"),
        (
            {"failure": failure, "isOffline": True},
            "Not updated since 12:00",
            "None in the records that loaded",
        ),
        ({"scope": {"general": "none", "sensitive": "none"}}, "records only", "Withheld"),
    ):
        await chart.show([PATIENT, Record(medication("Ramipril"), source="oak")])
        await chart.page.evaluate("(fields) => change(fields)", fields)
        await expect(line).to_contain_text(line_text)
        await expect(allergies).to_contain_text(allergy_text)
        await expect(chart.section("medications.current")).to_contain_text("Ramipril")
    await expect(line.get_by_role("button", name="Request records")).to_be_visible()
    await expect(line.get_by_role("link", name="Emergency access")).to_be_visible()
    # The page logs an error that is not one of the client's own.
    chart.complaints[:] = [message for message in chart.complaints if failure["code"] not in message]


async def test_the_banner_stays_visible_and_every_medicine_is_listed_at_each_width(chart):
    page = chart.page
    # A staff page has no frame that scrolls on its own.
    await page.locator("main").evaluate(
        "(main) => { main.className = ''; document.documentElement.className = 'staff'; }"
    )
    for width, language, scheme in ((1440, "en", "light"), (1024, "de", "dark"), (390, "de", "light")):
        await page.set_viewport_size({"width": width, "height": 800})
        await page.emulate_media(color_scheme=scheme)
        await chart.show(RECORDS, language=language)
        await expect(chart.section("medications.current").locator("li")).to_have_count(24)
        await page.evaluate("scrollTo(0, 500)")
        for text in ("HALVORSEN, Margit", "1944", "Penicillin"):
            await expect(page.locator(".patient-banner").get_by_text(text)).to_be_in_viewport(ratio=1)
        await page.evaluate("scrollTo(0, 0)")
        for tab in ("summary", "results"):
            await open_section(page, tab)
            assert await chart.violations() == [], (width, tab)
            assert await chart.fits_window(), (width, tab)


async def test_the_flowsheet_begins_with_the_newest_value_and_works_by_keyboard(chart):
    page, cells = chart.page, chart.page.locator(".cell")
    await chart.show(RECORDS)
    await expect(chart.section("news").locator("li").first).to_contain_text(
        "Potassium 6.3 mmol/L, up from 4.9."
    )
    await page.get_by_role("button", name="Review result").click()
    await expect(cells).to_have_text(["6.3HH", "4.9c", "13", "12.4u"])
    await cells.first.focus()
    for key in ("ArrowRight", "ArrowDown", "Enter"):
        await page.keyboard.press(key)
    await expect(page.locator("tr.expanded .heading")).to_contain_text(
        re.compile("124 g/L.*Oak Clinic", re.S)
    )
    await page.get_by_role("button", name="1 earlier date, in 2019").click()
    await page.get_by_label("Abnormal only").check()
    await expect(cells).to_have_text(["6.3HH", "4.9c", "4.1"])


async def test_the_origin_of_unconfirmed_records_is_explained_once(chart):
    outside = [allergy("Latex"), allergy("Latex"), medication("Warfarin"), medication("Digoxin")]
    await chart.show([Record(resource, source="oak", confirmed=False) for resource in outside])
    await expect(chart.page.locator(".alerts .chip")).to_have_text(["Latex†"])
    for tab in ("summary", "medications", "timeline"):
        await open_section(chart.page, tab)
        text = await chart.page.locator("main").inner_text()
        assert (text.count("without a recorded treatment"), text.count("ot confirmed")) == (1, 0), tab
        assert "Warfarin" in text


async def test_the_line_names_the_hospital_that_is_missing_and_does_not_contradict_itself(chart):
    line = chart.page.locator(".answers")
    await chart.show([PATIENT, Record(medication("Ramipril"), source="oak")])
    exchange = {"doubtful": [], "not_searched": ["Elm", "Oak Clinic"], "is_unasked": False}
    await chart.page.evaluate("(exchange) => change({ exchange })", exchange)
    await expect(line).to_contain_text("Not searched: Elm. Oak Clinic may have further records.")
    await chart.show([PATIENT])
    await chart.page.evaluate("change({ failure: { code: 'gateway.unreachable' }, missingAuthors: ['oak'] })")
    await expect(line).to_contain_text("Some records from Oak Clinic did not load.")
    chart.complaints[:] = [message for message in chart.complaints if "gateway.unreachable" not in message]


async def test_the_summary_marks_an_unflagged_value_and_names_an_inactive_allergy(chart):
    unflagged = result("2160-0", "Creatinine", "2026-12-25", 4) | {"interpretation": []}
    inactive = allergy("Penicillin") | {"clinicalStatus": {"coding": [{"code": "inactive"}]}}
    refuted = allergy("Latex") | {"verificationStatus": {"coding": [{"code": "refuted"}]}}
    await chart.show([unflagged, result("2823-3", "Potassium", "2026-12-25", 4), inactive, refuted])
    rows = chart.section("results.latest").locator("li")
    await expect(rows.filter(has_text="Unflagged")).to_contain_text(["Creatinine"])
    await expect(rows.filter(has_text="Unflagged")).to_have_count(1)
    await expect(chart.page.locator(".alerts .chip .name-of")).to_have_text(["Past: Penicillin"])


async def test_a_waiting_result_shows_its_warnings_and_a_file_gets_no_button(chart):
    page, button = chart.page, chart.page.get_by_role("button", name="Acknowledge these values")
    report = {"resourceType": "DiagnosticReport", "status": "final", "code": {"text": "Cytology"}}
    await chart.show([result("2823-3", "Potassium", "2026-12-25", 4, status="preliminary"), report])
    await page.evaluate("void (crypto.randomUUID = () => 'key')")  # Only a secure context has this function.

    async def wait_in_inbox(record_id, **fields):
        part = {"title": "Test", "record": record_id, "value": "", "flag": "", "time_ms": 1, **fields}
        item = {"id": "a", "kind": "result", "parts": [part]}
        await page.locator("cs-workspace").evaluate(
            """(workspace, [item, id]) => {
              workspace.additions = { openItems: { items: [item], recordIds: new Set([id]) }, inboxRecordIds: [id] };
            }""",
            [item, record_id],
        )

    await wait_in_inbox("r0", value="4 mmol/L", level="normal")
    await expect(page.locator(".item-values")).to_contain_text("Preliminary")
    await open_section(page, "results")
    await expect(button).to_have_count(1)
    await wait_in_inbox("r1", needs_reading=True)
    await expect(button).to_have_count(0)
