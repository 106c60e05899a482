"""Generate a chart whose facts have distinct markers, and send it to a simulated hospital by every way in.

What belongs to a fact is known from what was sent, so this model needs none of the product's functions.
"""

import base64
from dataclasses import dataclass, field
from datetime import timedelta

from consilium.testkit.simulation.actions import inputs
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.synthetic import studies
from tests.simulation import ways
from tests.simulation.linked_accounts import ALLERGY, TERMINOLOGY

CRITICAL = [{"coding": [{"system": f"{TERMINOLOGY}/v3-ObservationInterpretation", "code": "AA"}]}]
NORMAL = {"security": [{"system": f"{TERMINOLOGY}/v3-Confidentiality", "code": "N"}]}
RESOURCE_WAYS = (ways.Fhir, ways.Connector, ways.Command, ways.Sdk, ways.Replay)
STAY_DAYS_AGO = (6, 2)


@dataclass(eq=False)
class Fact:
    """One thing that a patient can choose. `current` is the marker in its record's newest version.

    `markers` also has those of its earlier versions and parts.
    """

    label: str
    resource_type: str
    current: str
    markers: set = field(default_factory=set)
    is_in_stay: bool = False


class MarkedChart:
    """Writes one patient's facts at North. About half of them are dated within her stay."""

    def __init__(self, world, patient, rng):
        self.world, self.patient, self.rng, self.facts = world, patient, rng, []
        self._now = inputs.senders_time(world)

    async def write(self):
        await self._stay()
        for way in RESOURCE_WAYS:
            await self._corrected_result(way)
        for send in (
            self._letter,
            self._allergy,
            self._report,
            self._two_results,
            self._summary,
            self._study,
        ):
            await send()

    def _fact(self, label, resource_type, count, is_in_stay=None):
        """Add a fact, and return its markers with the current one last."""
        markers = [new_marker(self.rng) for _ in range(count)]
        is_in_stay = self.rng.random() < 0.5 if is_in_stay is None else is_in_stay
        self.facts.append(Fact(label, resource_type, markers[-1], set(markers), is_in_stay))
        return markers

    def _time(self):
        """Return the time of the last fact."""
        return self._now - (timedelta(days=4) if self.facts[-1].is_in_stay else timedelta(hours=1))

    async def _send(self, way, *resources):
        sent = ways.Sent(self.patient, 0)

        def resources_of(sent):
            person = way.person(sent)
            reference = {"reference": f"Patient/{person['id']}"}
            subjects = {"Binary": {}, "AllergyIntolerance": {"patient": reference}}
            updated = {"lastUpdated": inputs.senders_time(self.world).isoformat()}
            return [person] + [
                resource
                | subjects.get(resource["resourceType"], {"subject": reference})
                | {"meta": resource.get("meta", {}) | updated}
                for resource in resources
            ]

        way.resources = resources_of
        await way.send(sent)

    async def _stay(self):
        (marker,) = self._fact("stay", "Encounter", 1, is_in_stay=True)
        start, end = ((self._now - timedelta(days=days)).isoformat() for days in STAY_DAYS_AGO)
        stay = {"resourceType": "Encounter", "id": "stay", "status": "finished", "class": {"code": "IMP"}}
        stay |= {"type": [{"text": marker}], "period": {"start": start, "end": end}}
        await self._send(ways.Fhir(self.world, "North"), stay)

    async def _corrected_result(self, way_class):
        way, name = way_class(self.world, "North"), way_class.__name__
        for status, marker in zip(("final", "corrected"), self._fact(name, "Observation", 2), strict=True):
            result = {
                "resourceType": "Observation",
                "id": name,
                "status": status,
                "code": {"text": f"Test {name}"},
            }
            result |= {"effectiveDateTime": self._time().isoformat(), "interpretation": CRITICAL}
            await self._send(way, result | {"valueString": marker})

    async def _letter(self):
        *file_markers, title = self._fact("letter", "DocumentReference", 3)
        way = ways.Command(self.world, "North")
        for number, marker in enumerate(file_markers):
            text = base64.b64encode(f"The wound has healed well. {marker}".encode()).decode()
            file = {
                "resourceType": "Binary",
                "id": f"file{number}",
                "contentType": "text/plain",
                "data": text,
            }
            letter = {
                "resourceType": "DocumentReference",
                "id": "letter",
                "status": "current",
                "meta": NORMAL,
            }
            letter |= {"description": title, "date": self._time().isoformat()}
            attachment = {"contentType": "text/plain", "url": f"Binary/{file['id']}"}
            await self._send(way, letter | {"content": [{"attachment": attachment}]}, file | {"meta": NORMAL})

    async def _allergy(self):
        (marker,) = self._fact("allergy", "AllergyIntolerance", 1, is_in_stay=False)
        allergy = ALLERGY | {"id": "allergy", "code": {"text": f"Amoxicillin {marker}"}}
        await self._send(ways.Fhir(self.world, "North"), allergy)

    async def _send_message(self, number, title, status, *values):
        way, time = ways.Hl7(self.world, "North"), f"{self._time():{inputs.HL7_TIME}}"
        segments = [f"OBR|1||F{number}|P{number}^Panel {title}^L|||{time}{'|' * 18}{status}"] + [
            f"OBX|{position}|ST|T{number}{position}^Test {number}{position}^L||{value}|||AA|||{status}"
            for position, value in enumerate(values, 1)
        ]
        person = self.world.person(self.patient)
        way.message = lambda _: inputs.hl7_message(
            self.world, person, "ORU^R01", f"{number}{status}", segments
        )
        await way.send(None)

    async def _report(self):
        first, corrected, unchanged, title = self._fact("HL7 report", "DiagnosticReport", 4)
        await self._send_message(1, title, "F", first, unchanged)
        await self._send_message(1, title, "C", corrected, unchanged)

    def _siblings(self, label, count):
        first = self._fact(f"{label} 1", "Observation", count)
        is_in_stay = self.facts[-1].is_in_stay
        return first, self._fact(f"{label} 2", "Observation", 1, is_in_stay)[0]

    async def _two_results(self):
        (first, corrected), other = self._siblings("HL7 result", 2)
        await self._send_message(2, "two", "F", first, other)
        await self._send_message(2, "two", "C", corrected, other)

    async def _summary(self):
        (first,), second = self._siblings("C-CDA result", 1)
        way = ways.Cda(self.world, "North")
        way.collected = self._time()
        way.value = lambda marker: f'<value xsi:type="ST">{marker}</value>'
        await way.send(ways.Sent(self.patient, 3, {ways.SODIUM: first, ways.POTASSIUM: second}))

    async def _study(self):
        comment, description = self._fact("study", "ImagingStudy", 2)
        way, time = ways.Dicom(self.world, "North"), self._time()
        attributes = {"StudyDescription": f"CT chest {description}", "ImageComments": comment}
        attributes |= dict.fromkeys(("StudyDate", "SeriesDate"), f"{time:%Y%m%d}")
        files = studies.generate_study(way.person(ways.Sent(self.patient, 0)), 1, 16, 1, **attributes)
        body = b"".join(studies.stow_body(files))
        (await way.staff.post("/dicomweb/studies", body, {"Content-Type": studies.STOW_TYPE})).accepted()
