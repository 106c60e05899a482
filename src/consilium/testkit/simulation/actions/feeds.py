"""A ward's HL7 v2 feed sends ordinary messages that resemble each other, but none of them is a correction.

For example, two admissions list different allergies, or two results have the same date and no order number. The marker
of every message must stay in a current record, even if the converter does not understand the field that contains it.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Final, Self

from consilium.testkit.simulation.actions.inputs import (
    URINE_COLOUR,
    employing_hospitals,
    hl7_message,
    next_second,
    register_number,
    send_message,
    stable_id,
)
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import Item
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.4
REPEAT_CHANCE: Final = 0.7
"""The chance that a new kind of message is followed by one with the same hospital, patient and form."""
FORMS: Final = {
    "an admission that lists one allergy": (
        "AllergyIntolerance",
        "ADT^A04^ADT_A01",
        ["PV1|1|E|||||||||||||||||{number}\rAL1|1|DA|{number}^{marker}^L|SV|Anaphylaxis"],
    ),
    "an allergy with a catch-all code": (
        "AllergyIntolerance",
        "ADT^A60^ADT_A60",
        ["IAM|1|DA|99999^{marker}^L|SV|Anaphylaxis|A"],
    ),
    "an allergy, and then an update with an empty reaction": (
        "AllergyIntolerance",
        "ADT^A60^ADT_A60",
        ["IAM|1|FA|{number}^Peanut^L|MO|{marker}|A|{number}", "IAM|1|FA|{number}^Peanut^L|SV||U|{number}"],
    ),
    "a result without an order number": (
        "Observation",
        "ORU^R01^ORU_R01",
        [f"OBR|1|||{URINE_COLOUR}|||20300101{'|' * 18}F\rOBX|1|ST|{URINE_COLOUR}||{{marker}}||||||F"],
    ),
    "an order with a local timing code": (
        "MedicationRequest",
        "RDE^O11^RDE_O11",
        ["ORC|NW|{number}\rRXE||197361^Amlodipine 5 MG Oral Tablet^RXNORM|5||mg\rTQ1|1||BID~{marker}"],
    ),
}
"""The resource type, the message type, and the segments of each message of a form."""


class _SentMessages(list["Send"]):
    """The actions that have run."""


class Send(Action, frozen=True):
    """{hospital}'s ward sends {form} for {patient} ({marker})."""

    weight = 10
    hospital: str
    patient: str
    form: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        messages = world.state(_SentMessages)
        forms = [message.form for message in messages]
        if forms and forms[-2:].count(forms[-1]) == 1 and rng.random() < REPEAT_CHANCE:
            return cls(messages[-1].hospital, messages[-1].patient, forms[-1], new_marker(rng))
        hospital, patient = pick(rng, employing_hospitals(world)), pick(rng, world.model.patients)
        form = pick(rng, [form for form in FORMS if form not in forms] or FORMS)
        return cls(hospital, patient, form, new_marker(rng))

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and self.hospital in employing_hospitals(world))
        await world.once(register_number, self.hospital, self.patient)
        similar_markers = {
            message.marker
            for message in world.state(_SentMessages)
            if (message.hospital, message.patient, message.form) == (self.hospital, self.patient, self.form)
        }
        world.state(_SentMessages).append(self)
        kind, message_type, templates = FORMS[self.form]
        item = world.add_item(Item(self.marker, self.patient, self.hospital, kind))
        patient = replace(world.person(self.patient), institution=self.hospital)
        # A message with the identity of an erased record stays out of the chart, and a reviewer gets a notice.
        may_stay_out = "{number}" not in templates[0] and any(
            world.model.items[marker].erased.holds is not False for marker in similar_markers
        )
        with world.changing(item.stored, to=None if may_stay_out else True):
            for index, template in enumerate(templates):
                next_second(world)
                segments = template.format(marker=self.marker, number=stable_id(self.marker))
                message = hl7_message(world, patient, message_type, f"{self.marker} {index}", [segments])
                await send_message(world.institution(self.hospital), message)
