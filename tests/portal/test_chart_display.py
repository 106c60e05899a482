"""What the chart displays for each kind of record that it once displayed wrongly."""

from __future__ import annotations

import json
import re
from base64 import b64encode

import pytest
from playwright.async_api import expect

from consilium.client.crypto.part_tags import ORIGINAL_TITLE
from scripts.tooling.distribution import portal_build
from tests.portal.mounted import Record

pytestmark = [pytest.mark.integration, pytest.mark.timeout(300), pytest.mark.extended]

HL7 = "http://terminology.hl7.org/CodeSystem"
SNOMED, LOINC, UCUM = "http://snomed.info/sct", "http://loinc.org", "http://unitsofmeasure.org"
PATIENT = {
    "resourceType": "Patient",
    "identifier": [
        {"type": {"text": "MRN"}, "value": "A-1001"},
        {"type": {"text": "Passport"}, "value": "X7"},
    ],
    "name": [{"use": "official", "family": "Example", "given": ["Rita"]}],
    "gender": "female",
    "birthDate": "1952-03-01",
}
DAILY = {"frequency": 1, "period": 1, "periodUnit": "d"}


def coded(system, code, display=None):
    return {"coding": [{"system": system, "code": code} | ({"display": display} if display else {})]}


def quantity(value, unit):
    return {"value": value, "unit": unit, "system": UCUM, "code": unit}


def step(milligrams, **repeat):
    return {"doseAndRate": [{"doseQuantity": quantity(milligrams, "mg")}], "timing": {"repeat": repeat}}


def order(name, *dosages, status="active", day="2026-09-01", **more):
    return {
        "resourceType": "MedicationRequest",
        "status": status,
        "intent": "order",
        "medicationCodeableConcept": {"text": name},
        "authoredOn": day,
        "dosageInstruction": [{"text": one} if isinstance(one, str) else one for one in dosages],
        **more,
    }


def allergy(code, day, status="active", **more):
    return {
        "resourceType": "AllergyIntolerance",
        "clinicalStatus": coded(f"{HL7}/allergyintolerance-clinical", status),
        "recordedDate": day,
        **({"code": code} if code else {}),
        **more,
    }


def result(code, name, time, value, unit, flag=None, **more):
    flags = {"interpretation": [coded(f"{HL7}/v3-ObservationInterpretation", flag)]} if flag else {}
    return {
        "resourceType": "Observation",
        "id": code,
        "status": "final",
        "code": coded(LOINC, code, name),
        "effectiveDateTime": time,
        "valueQuantity": quantity(value, unit),
        **flags,
        **more,
    }


FIVE_DAYS = {**DAILY, "boundsDuration": quantity(5, "d")}
AS_NEEDED = {
    "doseAndRate": [{"doseRange": {"low": quantity(500, "mg"), "high": quantity(1000, "mg")}}],
    "timing": {"repeat": {"frequency": 1, "period": 4, "periodMax": 6, "periodUnit": "h"}},
    "route": {"text": "by mouth"},
    "asNeededCodeableConcept": {"text": "pain"},
    "maxDosePerPeriod": {"numerator": quantity(3000, "mg"), "denominator": quantity(1, "d")},
}
DOSES = [
    (
        order("Methotrexate", step(15, frequency=1, period=7, periodUnit="d")),
        "15 mg every 7 days",
        "15 mg alle 7 Tage",
    ),
    (
        order("Adalimumab", step(40, frequency=1, period=2, periodUnit="wk")),
        "40 mg every 2 weeks",
        "40 mg alle 2 Wochen",
    ),
    (
        order("Denosumab", step(60, frequency=1, period=6, periodUnit="mo")),
        "60 mg every 6 months",
        "60 mg alle 6 Monate",
    ),
    (order("Alendronate", step(70, **DAILY, dayOfWeek=["mon"])), "70 mg, on Mondays", "70 mg, montags"),
    (
        order("Prednisone", step(10, **FIVE_DAYS) | {"sequence": 2}, step(20, **FIVE_DAYS) | {"sequence": 1}),
        "20 mg.*for 5 days.*then 10 mg.*for 5 days",
        "20 mg.*5 Tage.*danach 10 mg.*5 Tage",
    ),
    (
        order("Paracetamol", AS_NEEDED),
        "500.*1000 mg.*every 4 to 6 hours.*by mouth.*pain.*3000 mg",
        "500.*1000 mg.*alle 4 bis 6 Stunden.*by mouth.*pain.*3000 mg",
    ),
]
PENICILLIN = coded(SNOMED, "764146007", "Penicillin")
ALLERGIES = [
    allergy(
        PENICILLIN,
        "2009-04-02",
        criticality="high",
        reaction=[{"manifestation": [coded(SNOMED, "39579001", "Anaphylaxis")], "severity": "severe"}],
    ),
    Record(allergy(PENICILLIN, "2025-11-20"), source="oak"),
    allergy(
        None,
        "2018-02-01",
        reaction=[
            {"substance": {"text": "Iodinated contrast media"}, "manifestation": [{"text": "Bronchospasm"}]}
        ],
    ),
    allergy(coded(SNOMED, "716186003", "No known allergy"), "2026-01-05"),
    allergy({"text": "Latex"}, "2012-01-05", "resolved"),
]
MORNING = "2026-10-13T07:00:00+02:00"
TROPONIN_RANGE = [{"high": quantity(0.014, "ng/mL")}]
RESULTS = [
    *(
        result(
            "6598-7",
            "Troponin T",
            f"2026-10-12T{time}:00+02:00",
            value,
            "ng/mL",
            referenceRange=TROPONIN_RANGE,
        )
        for time, value in (("14:05", 0.044), ("08:05", 0.012), ("11:05", 0.031))
    ),
    result("2823-3", "Potassium", MORNING, 6.9, "mmol/L", "HH"),
    result("2951-2", "Sodium", MORNING, 139, "mmol/L", "N"),
    result("2345-7", "Glucose", MORNING, 612, "mg/dL", status="entered-in-error"),
    {
        "resourceType": "DiagnosticReport",
        "status": "final",
        "code": {"text": "Basic metabolic panel"},
        "effectiveDateTime": MORNING,
        "result": [{"reference": f"Observation/{code}"} for code in ("2951-2", "2823-3", "2345-7")],
    },
]
WARNINGS = [
    {
        "resourceType": "Flag",
        "status": "active",
        "code": {"text": "Do not resuscitate"},
        "period": {"start": "2019-03-01"},
    },
    {
        "resourceType": "Device",
        "status": "active",
        "type": {"text": "Cardiac pacemaker"},
        "patient": {"reference": "Patient/1"},
    },
    {
        "resourceType": "FamilyMemberHistory",
        "status": "completed",
        "relationship": coded(f"{HL7}/v3-RoleCode", "MTH", "mother"),
        "condition": [{"code": {"text": "Malignant hyperthermia"}}],
    },
    {
        "resourceType": "Appointment",
        "status": "booked",
        "description": "Heart clinic",
        "start": "2027-02-03T09:30:00+01:00",
        "created": "2026-10-14",
    },
]
UNCONFIRMED = [
    Record(order("Warfarin", "5 mg a day", day="2026-12-20"), source="oak", confirmed=False),
    Record(result("2823-3", "Potassium", "2026-12-20", 4.1, "mmol/L"), source="oak", confirmed=False),
]


async def views(mounted, records, language="en"):
    """Show the summary to a guest and to the patient, and then as a saved page. `test_workspace.py` has the staff's."""
    for reader in ("link", "patient"):
        await mounted.show(records, reader, language=language)
        yield reader
    await mounted.show_saved_page()
    yield "saved"


async def test_dosages_are_shown_as_ordered(chart):
    for column, language in enumerate(("en", "de"), 1):
        async for _ in views(chart, [row[0] for row in DOSES], language):
            for index, row in enumerate(DOSES):
                line = chart.section("medications.current").locator(f"[data-record=r{index}] .value")
                await expect(line).to_have_text(re.compile(row[column]))


async def test_an_entry_opens_to_details_and_shows_its_source_if_they_are_incomplete(chart):
    unknown = {"modifierExtension": [{"url": "https://example.org/skip", "valueBoolean": True}]}
    await chart.show(
        [
            order("Ramipril", "1-0-0", note=[{"text": "Check the cough"}]),
            order("Insulin", step(1, **DAILY) | unknown),
        ]
    )
    await chart.page.get_by_text("Ramipril", exact=True).click()
    await chart.page.get_by_text("Check the cough").wait_for()
    await expect(chart.page.locator("pre")).to_have_count(0)
    await expect(chart.page.locator("[data-record=r1] .badge.warning").first).to_be_visible()
    await chart.page.get_by_text("Insulin", exact=True).click()
    await expect(chart.page.locator("pre")).to_contain_text("https://example.org/skip")
    await chart.show_saved_page()
    await expect(chart.page.locator("pre")).to_contain_text("https://example.org/skip")


async def test_current_medications_are_reconciled(chart):
    records = [
        order("Apixaban", "5 mg twice a day", day="2026-03-01"),
        order("Apixaban", "5 mg once", status="completed", day="2026-10-12"),
        order("Digoxin", "one a day", day="2026-02-01"),
        order("Digoxin", "ordered twice", status="entered-in-error", day="2026-10-13"),
        order("Ibuprofen", "400 mg", day="2026-01-10"),
        order("Ibuprofen", day="2026-10-14", doNotPerform=True),
        {
            "resourceType": "MedicationStatement",
            "status": "active",
            "medicationCodeableConcept": {"text": "Ciprofloxacin"},
            "effectivePeriod": {"start": "2016-05-01", "end": "2016-05-07"},
        },
    ]
    async for _ in views(chart, records):
        card = chart.section("medications.current")
        await expect(card.locator(".current li", has_text="Apixaban")).to_contain_text(
            re.compile(r"twice a day\s+1 March 2026 · Riverside")
        )
        await expect(card.locator(".current li", has_text="Digoxin")).to_contain_text(
            re.compile(r"one a day\s+1 February 2026 · Riverside")
        )
        await expect(card.locator("li", has_text="Ibuprofen").first).to_contain_text(
            re.compile("not (give|take)", re.IGNORECASE)
        )
        await expect(card).not_to_contain_text("Ciprofloxacin")
    await chart.show(records, tab="medications")
    await expect(chart.page.locator(".negated")).to_contain_text(
        re.compile("Not to be taken.*Ibuprofen", re.DOTALL)
    )
    await expect(chart.section("medications.past")).to_contain_text(
        re.compile("Ciprofloxacin.*2016", re.DOTALL)
    )


async def test_allergies_show_the_worst_reaction_and_contradictions(chart):
    async for _ in views(chart, ALLERGIES):
        card = chart.section("allergies.current")
        await expect(card.locator(".name-of")).to_have_text(
            ["Penicillin", "Iodinated contrast media", "No known allergy"]
        )
        penicillin = card.locator("li").first
        for text in ("Anaphylaxis", "Riverside", "Oak Clinic"):
            await expect(penicillin).to_contain_text(text)
        await expect(penicillin.locator(".badge.critical").first).to_be_visible()
        await expect(card.locator("[data-warning=contradiction]")).to_contain_text("No known allergy")
        await expect(chart.page.locator(".alerts .badge")).to_have_text(
            ["Penicillin", "Iodinated contrast media"]
        )


async def test_results_show_values_times_ranges_and_flags(chart):
    page = chart.page
    await chart.show([*RESULTS, *UNCONFIRMED], "link")
    await expect(chart.section("results.latest").locator("tbody tr").first).to_contain_text(
        re.compile("Potassium.*6.9 mmol/L.*critical", re.I | re.S)
    )
    await chart.open_tab("Results")
    await page.get_by_role("button", name="Troponin").click()
    history = page.locator("table.values")
    await expect(history.locator(".value")).to_have_text(["0.044 ng/mL", "0.031 ng/mL", "0.012 ng/mL"])
    await expect(history.locator("time")).to_contain_text(["14:05", "11:05", "08:05"])
    await expect(history.locator("td.range")).to_contain_text(["0.014 ng/mL"] * 3)
    await page.get_by_role("img", name="Troponin").locator("canvas").wait_for()
    await page.get_by_text("The shaded band is the reference range.").wait_for()
    await expect(chart.section("tests")).not_to_contain_text(re.compile("612|4.1 mmol"))
    await expect(page.locator(".unconfirmed")).to_contain_text("4.1 mmol/L")
    await chart.look("chart-results")

    for reader in ("clinician", "patient"):
        await chart.show(RESULTS, reader, "timeline")
        await expect(page.locator("cs-entry", has_text="Troponin").locator("time")).to_contain_text(
            ["14:05", "11:05", "08:05"]
        )
        await expect(page.locator(".panel [data-record=r3] .badge.critical")).to_be_visible()
        await expect(page.locator(".panel [data-record=r4] .badge")).to_have_count(0)
        await expect(page.locator(".panel [data-record=r5] .value")).to_have_css(
            "text-decoration-line", "line-through"
        )


async def test_a_boolean_result_is_yes_or_no(chart):
    answers = [
        {
            "resourceType": "Observation",
            "status": "final",
            "code": {"text": name},
            "effectiveDateTime": day,
            "valueBoolean": value,
        }
        for name, day, value in (
            ("Takes medication regularly", "2026-10-11", True),
            ("Influenza A", "2026-10-10", False),
        )
    ]
    for language, expected in (("en", ["yes", "no"]), ("de", ["ja", "nein"])):
        await chart.show(answers, "patient", "timeline", language)
        await expect(chart.page.locator(".value")).to_have_text(expected)


async def test_the_summary_shows_flags_implants_relatives_and_appointments(chart):
    await chart.show([PATIENT, *WARNINGS], "link")
    await expect(chart.page.locator(".person")).to_contain_text(
        re.compile(r"Rita Example\s+74 years\s*female.*1 March 1952\s+MRN A-1001", re.S | re.I)
    )
    await expect(chart.page.locator(".alerts .badge")).to_have_text(
        ["Do not resuscitate", "Cardiac pacemaker"]
    )
    await expect(chart.section("devices")).to_contain_text("Cardiac pacemaker")
    await expect(chart.section("family")).to_contain_text(
        re.compile("mother.*Malignant hyperthermia|Malignant hyperthermia.*mother", re.I | re.S)
    )
    await expect(chart.section("upcoming")).to_contain_text(
        re.compile("Heart clinic.*3 February 2027.*09:30", re.S)
    )
    await expect(chart.section("allergies.current")).to_contain_text("None recorded.")
    await expect(chart.section("medications.current").locator(".availability")).to_have_text(
        "No entries are shown."
    )
    await expect(chart.page.get_by_text("patients can keep entries out of their chart")).to_have_count(1)


async def test_a_long_conclusion_and_a_bill_are_shown_completely(chart):
    conclusion = "The lungs are clear. " * 150 + "A nodule needs a follow-up scan."
    report = {
        "resourceType": "DiagnosticReport",
        "status": "final",
        "code": {"text": "CT chest"},
        "conclusion": conclusion,
    }
    bill = {
        "status": "active",
        "created": "2026-05-04",
        "provider": {"display": "West Hospital"},
        "insurer": {"display": "Acme Health"},
    }
    amount = {"value": 129.16, "currency": "USD"}
    claim = {"resourceType": "Claim", **bill, "total": amount}
    benefit = {
        "resourceType": "ExplanationOfBenefit",
        **bill,
        "total": [{"category": {"text": "Submitted"}, "amount": amount}],
    }
    await chart.show([report, claim, benefit], "patient", "timeline")
    await chart.page.get_by_text("CT chest").click()
    await chart.page.get_by_text(conclusion).first.wait_for()
    await chart.page.get_by_label("Show").select_option("billing")
    await chart.expand("details.line:not([open]) > summary")
    for record in ("r1", "r2"):
        for text in ("4 May 2026", "West Hospital", "129.16", "Acme Health"):
            await expect(chart.page.locator(f"[data-record={record}]")).to_contain_text(text)


async def test_names_html_markup_and_right_to_left_text_are_shown_as_plain_text(chart):
    page, markup = chart.page, "<img src=x onerror=alert(1)><script>alert(2)</script>"
    names = [
        {"use": "maiden", "family": "Oldname", "given": ["Layla"]},
        {"use": "official", "family": "Example", "given": ["Layla"]},
    ]
    records = [
        PATIENT | {"name": names, "deceasedDateTime": "2026-11-30"},
        order("Metformin", "2 أقراص بعد الأكل، 500 mg."),
        {"resourceType": "Condition", "code": {"text": "W" * 400}},
        allergy({"text": "M" * 400}, "2020"),
        result("1-1", "N" * 400, MORNING, 1, "U" * 200),
        order(markup, markup),
    ]
    async for _ in views(chart, records):
        await expect(page.locator(".person h2")).to_have_text("Layla Example")
        await expect(page.locator(".person .badge")).to_have_text("died 30 November 2026")
        await expect(page.locator("[data-record=r1] .value").first).to_have_css("direction", "rtl")
        await expect(page.locator("[data-record=r5] .name-of").first).to_have_text(markup)
        await expect(page.locator("main img, main script")).to_have_count(0)
    records[0] = PATIENT | {"name": [{"text": "W" * 400}]}
    for width in (1440, 390):
        await page.set_viewport_size({"width": width, "height": 900})
        for tab in ("summary", "results", "timeline"):
            await chart.show(records, tab=tab)
            assert await page.evaluate("() => document.documentElement.scrollWidth") <= width, (width, tab)


async def test_unconfirmed_records_are_set_apart_for_every_reader(chart):
    async for reader in views(chart, [DOSES[0][0], *UNCONFIRMED]):
        card = chart.section("medications.current")
        await expect(card.locator(".current")).not_to_contain_text("Warfarin")
        await expect(card.get_by_role("group", name="Not confirmed")).to_contain_text("Warfarin")
        await expect(card.get_by_role("button", name="Confirm", exact=True)).to_have_count(
            int(reader == "patient")
        )


async def test_hidden_sensitive_records_are_not_reported_as_absent(chart):
    await chart.show([Record(order("Lithium", "400 mg"), categories=("psychiatry",))], "patient")
    await expect(chart.section("medications.current")).to_contain_text("Sensitive: mental health")
    await chart.page.get_by_label("Show sensitive entries too").uncheck()
    await expect(chart.page.locator(".chart-limits")).to_contain_text("Sensitive entries are hidden")
    await expect(chart.page.get_by_text("Sensitive entries are hidden")).to_have_count(1)
    await expect(chart.page.locator("main")).not_to_contain_text(re.compile("Lithium|None recorded"))


async def test_tabs_and_search_work_by_keyboard_and_survive_new_records(chart):
    page = chart.page
    attachment = {"contentType": "text/plain", "data": b64encode(b"Dear colleague").decode()}
    letter = {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": {"text": "Discharge letter"},
        "date": MORNING,
        "content": [{"attachment": attachment}],
    }
    await chart.show(
        [PATIENT, letter, *ALLERGIES, *RESULTS, *WARNINGS, *UNCONFIRMED, *(row[0] for row in DOSES)], "link"
    )
    await chart.look("chart-summary")
    await page.get_by_role("tab", name="Summary").press("ArrowRight")
    await expect(page.get_by_role("tab", name="Medicines", selected=True)).to_be_focused()
    await page.keyboard.press("End")
    await page.get_by_text("Discharge letter").click()
    await page.get_by_text("Dear colleague").wait_for()
    await chart.add([order("Bisoprolol", "5 mg", day="2026-12-24")])
    await page.get_by_text("Bisoprolol").wait_for()
    await expect(page.get_by_text("Dear colleague")).to_be_visible()
    await chart.look("chart-timeline")
    await page.get_by_role("searchbox").fill("methotrex")
    await expect(chart.section("found").locator(".name-of")).to_have_text(["Methotrexate"])
    await page.get_by_role("searchbox").fill("nothing like this")
    await page.get_by_text("0 entries match.").wait_for()


async def test_every_resource_type_renders_in_every_tab(chart):
    types = json.loads(
        (portal_build.ROOT / "src" / "consilium" / "formats" / "fhir" / "fhir_r4.json").read_text("utf-8")
    )["types"]
    records = [
        {"resourceType": name}
        for name, one in types.items()
        if one["kind"] == "resource" and not one["abstract"]
    ]
    records += [
        {"resourceType": "Observation", "id": own, "hasMember": [{"reference": f"Observation/{other}"}]}
        for own, other in ("ab", "ba", "cc")
    ]
    # These values have no range to plot.
    records += [result("1-1", "Constant", MORNING, 0, "g")] * 2
    for reader in ("clinician", "link"):
        await chart.show(records, reader)
        for tab in await chart.page.get_by_role("tab").all():
            await tab.click()
            await chart.expand("button.more, button.expand[aria-expanded=false]")
            await chart.expand("cs-paged-entries > ul > li > * > details:not([open]) > summary")
    await chart.show_saved_page()
    await expect(chart.section("timeline").locator("li")).to_have_count(len(records))


async def test_a_saved_page_contains_its_attachments(chart):
    content = b"<script>alert(1)</script>"
    files = [
        {"contentType": "text/html", "title": "Letter", "data": b64encode(content).decode()},
        {"contentType": "application/pdf", "title": "Scan", "url": "https://hospital.example/scan.pdf"},
    ]
    await chart.show(
        [{"resourceType": "DocumentReference", "content": [{"attachment": one} for one in files]}]
    )
    await chart.show_saved_page()
    await chart.page.get_by_text("The file Scan is not included.").wait_for()
    async with chart.page.expect_download() as saving:
        await chart.page.get_by_role("link", name="Save the file Letter").click()
    assert (await (await saving.value).path()).read_bytes() == content


async def test_the_banner_shows_the_readers_number_and_names_other_institutions(chart) -> None:
    def registration(source, number):
        identifier = {"type": {"text": "MRN"}, "system": f"https://{source}.example/mrn", "value": number}
        return Record(PATIENT | {"identifier": [identifier]}, source=source)

    await chart.show([registration("oak", "772041"), registration("clinic", "4100201")])
    await chart.add([registration("riverside", "990")])
    await expect(chart.page.locator(".identity")).to_contain_text("no. 4100201")
    await chart.page.get_by_role("button", name="Details and contacts").click()
    await expect(chart.page.locator(".identifiers dd")).to_contain_text(
        ["MRN 4100201 (", "MRN 772041 (Oak Clinic)", "MRN 990 (Riverside)"]
    )


async def test_the_banner_says_if_allergies_may_be_missing(chart) -> None:
    banner = chart.page.locator(".alerts")
    general = {"scope": {"general": "all", "sensitive": "none"}}
    await chart.show([])
    await chart.page.evaluate("(fields) => change(fields)", general)
    await expect(banner).to_contain_text("None in the general records.")
    await expect(chart.section("problems.current")).to_contain_text("No entries are shown.")
    await expect(chart.page.locator(".chart-limits")).to_contain_text("are withheld")
    await expect(chart.page.get_by_text("are withheld")).to_have_count(1)

    absence = {
        "coding": [{"system": "http://snomed.info/sct", "code": "716186003"}],
        "text": "No known allergy",
    }
    await chart.add([{"resourceType": "AllergyIntolerance", "code": absence}])
    await expect(banner).to_contain_text("This covers only the general records.")
    await chart.page.evaluate("(fields) => change(fields)", {"ended": "all"})
    await expect(banner).to_contain_text(re.compile("No known allergy.*This list may be incomplete.", re.S))


@pytest.mark.parametrize("reader", ["patient", "link"])
async def test_one_of_several_linked_accounts_never_says_that_no_allergy_is_recorded(chart, reader):
    await chart.show([PATIENT], reader, "allergies")
    page = chart.page.locator("main")
    await expect(page).to_contain_text("None recorded.")
    await chart.page.evaluate("addLink()")
    await expect(page).to_contain_text("These are the records of one account.")
    await expect(page).to_contain_text("An account at another provider may have some.")
    await expect(page).not_to_contain_text("None recorded")
    await chart.page.evaluate("change({scope: {general: 'all', sensitive: 'none'}})")
    await expect(page).to_contain_text("No entries are shown for this account.")
    await chart.show_saved_page()
    await expect(page).not_to_contain_text("None recorded")
    await expect(page).to_contain_text("may have some. Any restricted or sensitive entries are withheld.")


async def test_the_warning_about_a_possible_match_stays_until_the_linked_records_have_loaded(chart):
    *earlier_states, last_state = await chart.page.evaluate("statesDuringLink()")
    assert last_state == [False, 1]
    assert all(has_warning for has_warning, _ in earlier_states)


async def test_a_letter_comes_before_the_originals_of_a_feeds_messages(chart):
    def document(title, day):
        content = [{"attachment": {"contentType": "text/plain", "title": title, "data": "QQ=="}}]
        return {
            "resourceType": "DocumentReference",
            "status": "current",
            "date": f"{day}T10:00:00Z",
            "content": content,
        }

    records = [document(ORIGINAL_TITLE, "2026-12-20"), document("Discharge summary", "2026-12-01")]
    await chart.show([PATIENT, *records], tab="documents")
    await expect(chart.section("documents")).to_contain_text(
        re.compile("Discharge summary.*The original", re.DOTALL)
    )
