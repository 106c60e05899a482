"""Plan definitions and helpers that the tests of care plans share."""

from datetime import date

from consilium.formats.care_plans.definitions import Options, apply_definition
from consilium.formats.care_plans.timing import DAYS_OF_CYCLE
from consilium.gateway.protocols.rest.responses import decode
from consilium.gateway.workflows.care_plans.library import require_definition

START = date(2027, 1, 31)


def applied(definition, *selected, patient="ada", omitted=(), **changes):
    subject, author = {"reference": f"Patient/{patient}"}, {"reference": "Practitioner/lee"}
    options = Options(subject, author, START, START, date(2028, 1, 30), selected, omitted, **changes)
    return apply_definition(require_definition(definition), options)


def read(path):
    return decode(path.read_bytes())


def definition_of(*actions, **elements):
    return {"resourceType": "PlanDefinition", "status": "active", "action": list(actions), **elements}


def repeating(title="Test", **repeat):
    return {"title": title, "timingTiming": {"repeat": repeat}}


def schedule_of(plan):
    details = [activity["detail"] for activity in plan["activity"] if "detail" in activity]
    return {detail["description"]: detail["scheduledTiming"]["event"] for detail in details}


def cycles():
    """Return two cycles of a drug, and a test a week after them."""
    cycle_days = {"url": DAYS_OF_CYCLE, "extension": [{"url": "day", "valueInteger": day} for day in (1, 8)]}
    drug = {"resourceType": "ActivityDefinition", "id": "drug", "status": "draft"}
    drug |= {"productCodeableConcept": {"text": "Drug"}, "dosage": [{"text": "100 mg"}]}
    treatment = repeating("Cycles", count=2, duration=21, durationUnit="d") | {"id": "cycles"}
    treatment["action"] = [{"extension": [cycle_days], "definitionCanonical": "#drug"}]
    week = {"value": 1, "system": "http://unitsofmeasure.org", "code": "wk"}
    relation = {"actionId": "cycles", "relationship": "after-end", "offsetDuration": week}
    return definition_of(treatment, {"title": "Scan", "relatedAction": [relation]}, contained=[drug])
