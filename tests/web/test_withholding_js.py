"""The browser and the SDK withhold the same records of a stay, on generated charts."""

import json
import random
import time

from consilium.client.crypto.envelope import HeaderFields, reference_tag
from consilium.client.operations.charts.record_links import ChartLinks, links_of
from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.withholding import plans, stays
from consilium.ingest.validation.periods import data_period

HOSPITALS = (b"N" * 16, b"S" * 16)
DAYS = ("2026-01-05", "2026-03-09", "2026-03-10T09:00:00Z", "2026-03-12", "2026-06-01")


def generated_resources(generator):
    stay = {"status": "finished", "period": {"start": "2026-03-09T10:00:00Z", "end": "2026-03-11T10:00:00Z"}}
    yield {"resourceType": "Encounter", **stay, "identifier": [{"system": "urn:visit", "value": "1"}]}
    for number in (1, 2):
        identifier = [{"system": "urn:visit", "value": str(generator.randint(1, 3))}]
        part_of = {"partOf": {"reference": "Encounter/0"}} if generator.random() < 0.3 else {}
        period = {"start": generator.choice(DAYS)} if number == 1 else {}
        yield {"resourceType": "Encounter", "identifier": identifier, "period": period, **part_of}
    for number in range(3, 20):
        day, medicine = (
            generator.choice(DAYS),
            {"text": generator.choice(("Ramipril", "Heparin", "Morphine"))},
        )
        order = {"status": generator.choice(("active", "completed", "stopped")), "intent": "order"}
        resource = generator.choice(
            (
                {"resourceType": "Observation", "effectiveDateTime": day},
                {"resourceType": "DiagnosticReport", "result": [{"reference": f"Observation/{number - 1}"}]},
                {"resourceType": "AllergyIntolerance", "recordedDate": day},
                {
                    "resourceType": "MedicationRequest",
                    **order,
                    "authoredOn": day,
                    "medicationCodeableConcept": medicine,
                },
            )
        )
        link = {"encounter": {"reference": f"Encounter/{generator.randrange(3)}"}}
        yield resource | (link if generator.random() < 0.5 else {})


def generated_chart(seed):
    """Return each record's line, header and resource. The first record is the stay's Encounter."""
    generator, records = random.Random(seed), []
    for number, resource in enumerate(generated_resources(generator)):
        author = HOSPITALS[number > 0 and generator.random() < 0.2]
        line = RecordLine(
            bytes([number, 1] * 8), b"c" * 16, b"b" * 16, 0, 1, author, number, b"", visible=True
        )
        links = [resource.get("encounter"), resource.get("partOf"), *resource.get("result", ())]
        related = tuple(reference_tag(link["reference"]) for link in links if link)
        start_ms, end_ms = (
            (period.start_ms, period.end_ms) if (period := data_period(resource)) else (None, None)
        )
        header = HeaderFields(
            resource["resourceType"], str(number), "json", "", start_ms, end_ms, related=related
        )
        records.append((line, header, resource | {"id": str(number)}))
    return records


def as_browser_line(line, header, resource):
    fields = ("resource_type", "resource_id", "full_url", "period_start_ms", "period_end_ms")
    return {
        "record": line.record.hex(),
        "author": line.author.hex(),
        "bundle": line.bundle.hex(),
        "recordedMs": line.anchored_ms,
        "isErased": False,
        "later": None,
        "header": {name: getattr(header, name) for name in fields}
        | {"related": [tag.hex() for tag in header.related]},
        "text": json.dumps(resource),
    }


def outcome_of(records):
    chart, first_id = ChartLinks(line for line, _, _ in records), records[0][0].record
    for line, header, resource in records:
        chart.add(line.record, links_of(header, json.dumps(resource).encode()))
    resources = {
        line.record: resource
        for line, header, resource in records
        if header.resource_type in stays.READ_TYPES
    }
    member_ids = stays.records_of_stay(stays.stay_of(chart, first_id, resources[first_id]), chart, resources)
    kept_ids = stays.kept_for_safety(member_ids, chart, resources, time.time_ns() // 10**6)
    plan = plans.for_stay(chart, resources, member_ids, kept_ids)
    withheld_ids = plans.selected(chart, plan.conditions)
    sharing = plans.for_sharing(chart, [max(withheld_ids)], {b"denial": plan.conditions})
    assert withheld_ids == plan.withheld
    assert withheld_ids.isdisjoint(kept_ids)
    assert plans.selected(chart, sharing.conditions) == withheld_ids - sharing.shared or not sharing.shared
    groups = {
        "members": member_ids,
        "kept": kept_ids,
        "withheld": withheld_ids,
        "shared": sharing.shared,
        "remaining": plans.selected(chart, sharing.conditions),
    }
    return {name: sorted(record_id.hex() for record_id in record_ids) for name, record_ids in groups.items()}


def test_both_languages_withhold_keep_and_share_the_same_records(run_node, web_packages):
    charts = [generated_chart(seed) for seed in range(60)]
    given = json.dumps([[as_browser_line(*record) for record in records] for records in charts])
    expected = [outcome_of(records) for records in charts]
    assert json.loads(run_node("withholding.ts", given=given)) == expected
    assert sum(bool(outcome["kept"]) for outcome in expected) > 30
