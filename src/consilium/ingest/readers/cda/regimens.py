"""Convert a medication's whole regimen: its dates or duration, and the steps of a taper or of a split dose.

Source: CCD 1.0 and IHE PCC, which nest the steps of tapered and split dosing in the medication's entry.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Final, NamedTuple

from consilium.ingest.readers.cda import schedules
from consilium.ingest.readers.cda.concepts import codes
from consilium.ingest.readers.cda.dosage import dosage
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.times import Times, stated_start
from consilium.ingest.readers.converted import Json

STEPS_MAX: Final = 50
_MATERIAL: Final = "consumable/manufacturedProduct/manufacturedMaterial"
_DATE_CHARS: Final = 10


class Regimen(NamedTuple):
    """The Dosage of each step, and the Period of the whole course."""

    dosages: list[Json]
    period: Json


def regimen(node: Node, own_dosage: Json, medication_name: str, times: Times, *, is_dated: bool) -> Regimen:
    """Return the regimen of an entry whose own Dosage is `own_dosage`.

    Set `is_dated` if the resource has no period, so that the dosages must hold the course's dates.
    """
    interval = schedules.span(node)
    period, step_nodes = times.period(interval), _step_nodes(node)
    has_own_step = bool(own_dosage["doseAndRate"][0])
    is_sequence = _is_sequence([node, *step_nodes] if has_own_step else step_nodes)
    if not step_nodes or not (is_sequence or (not has_own_step and _is_split(step_nodes))):
        return Regimen(
            [_bounded(own_dosage, period if is_dated else {}, schedules.duration(interval))], period
        )

    steps = [_step(step_node, own_dosage, medication_name, times) for step_node in step_nodes]
    periods = [times.period(schedules.span(step_node)) for step_node in step_nodes]
    durations = [schedules.duration(schedules.span(step_node)) for step_node in step_nodes]
    course_end = period.get("end")
    if has_own_step:
        next_start = periods[0].get("start")
        ends_first = course_end and next_start and course_end[:_DATE_CHARS] <= next_start[:_DATE_CHARS]
        steps.insert(0, own_dosage)
        periods.insert(0, period if ends_first else {"start": period.get("start")})
        durations.insert(0, schedules.duration(interval))
        course_end = periods[-1].get("end") if ends_first else course_end
    else:
        steps[0]["text"] = "; ".join(filter(None, (own_dosage["text"], steps[0]["text"])))
    for name, bound, position in (("start", period.get("start"), 0), ("end", course_end, -1)):
        for step_period in [periods[position]] if is_sequence else periods:
            step_period[name] = step_period.get(name) or bound
    dosages = [
        _bounded(step, step_period, step_duration) | {"sequence": position if is_sequence else 1}
        for position, (step, step_period, step_duration) in enumerate(
            zip(steps, periods, durations, strict=True), 1
        )
    ]
    return Regimen(
        dosages, {"start": period.get("start"), "end": periods[-1]["end"] if is_sequence else course_end}
    )


def _step_nodes(node: Node) -> list[Node]:
    """Return the steps in their order, or none unless each is a plain dose of the entry's own medication."""
    links = [
        link
        for link in node.children("entryRelationship")
        if link.peek("typeCode") == "COMP" and link.child("substanceAdministration/doseQuantity")
    ]
    product_codes = codes(node.child(f"{_MATERIAL}/code"))
    for link in links:
        step = link.child("substanceAdministration")
        step_codes = codes(step.child(f"{_MATERIAL}/code"))
        is_same_product = step_codes <= product_codes and (
            step_codes or not step.child(_MATERIAL).peek_text()
        )
        is_plain = (
            "true" not in (link.peek("negationInd"), step.peek("negationInd"))
            and step.peek("moodCode") == node.peek("moodCode")
            and step.child("statusCode").peek("code") in ("", "new", "active", "completed")
            and not (step.child("subject") or step.peek("nullFlavor"))
        )
        if not (is_same_product and is_plain) or len(links) > STEPS_MAX:
            return []
    links.sort(key=lambda link: link.child("sequenceNumber").peek("value").zfill(9))
    return [link.child("substanceAdministration") for link in links]


def _is_sequence(nodes: list[Node]) -> bool:
    """Return whether each step starts later than the one before it, or follows one that has a duration."""
    intervals = list(map(schedules.span, nodes))
    return len(nodes) > 1 and all(
        stated_start(earlier) < stated_start(later)
        if stated_start(later)
        else earlier.child("width").peek("value")
        for earlier, later in pairwise(intervals)
    )


def _is_split(nodes: list[Node]) -> bool:
    """Return whether the steps apply together, such as one dose in the morning and another at night."""
    intervals = list(map(schedules.span, nodes))
    has_limits = any(
        interval.child(name).peek("value") for interval in intervals for name in ("width", "high")
    )
    is_timed = all(node.child("effectiveTime/event") or node.child("effectiveTime/phase") for node in nodes)
    return len(nodes) == 1 or (is_timed and not has_limits and len(set(map(stated_start, intervals))) == 1)


def _step(node: Node, own_dosage: Json, medication_name: str, times: Times) -> Json:
    """Return a step's Dosage. It inherits what it does not state, such as the route, from the entry."""
    node.take("moodCode")
    node.child("consumable").explain("it repeats the entry's medication", is_clinical=False)
    step = dosage(node, medication_name, times)
    if not step["timing"]["repeat"]:
        step["timing"] = own_dosage["timing"]
    return own_dosage | {name: value for name, value in step.items() if value or name == "text"}


def _bounded(step: Json, period: Json, duration: Json) -> Json:
    """Return a Dosage with its dates or its duration. FHIR allows only one, so a duration beside dates is text."""
    has_dates = any(period.values())
    bounds = {"boundsPeriod": period} if has_dates else {"boundsDuration": duration}
    texts = [step["text"]]
    if has_dates and duration:
        texts.append(f"for {bytes(duration['value']).decode()} {duration['unit']}")
    timing = step["timing"] | {"repeat": step["timing"]["repeat"] | bounds}
    return step | {"text": "; ".join(filter(None, texts)), "timing": timing}
