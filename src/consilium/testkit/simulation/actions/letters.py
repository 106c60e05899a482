"""A hospital screens unlabelled letters, and a patient withholds one of them.

An ordinary letter must reach everyone who may read the general records, and a sensitive or scanned one must not.
"""

from __future__ import annotations

import base64
from random import Random
from typing import Final, Self

from consilium.client.operations.consent.consent import withhold
from consilium.client.operations.network.history import records_of
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.testkit.simulation.actions.inputs import (
    bundle_file,
    employing_hospitals,
    import_file,
    register_number,
)
from consilium.testkit.simulation.declarations import Action, pick, require
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import GENERAL, Answer, Item, Person
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.3
WITHHOLDING: Final = "withheld a letter"
FORMS: Final = {
    "an ordinary letter": (GENERAL, "text/plain", "She denies low mood. Stop ramipril and metformin."),
    "a letter that mentions HIV": ("hiv", "text/html", "<p>Her HIV infection is well controlled.</p>"),
    "a letter with a scanned page": ("restricted", "text/html", "<p>See the next page.</p><img src='2.png'>"),
}
"""The category, media type and text of each form."""


class ImportLetter(Action, frozen=True):
    """{hospital} screens letters, and imports {form} for {patient} ({marker})."""

    weight = 4
    hospital: str
    patient: str
    form: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(
            pick(rng, employing_hospitals(world)),
            pick(rng, world.model.patients),
            pick(rng, FORMS),
            new_marker(rng),
        )

    async def run(self, world: World) -> None:
        require(world.model.is_active(self.patient) and self.hospital in employing_hospitals(world))
        await world.once(register_number, self.hospital, self.patient)
        category, media_type, text = FORMS[self.form]
        attachment = {"contentType": media_type, "data": base64.b64encode(text.encode()).decode()}
        letter = {
            "resourceType": "DocumentReference",
            "status": "current",
            "description": self.marker,
            "content": [{"attachment": attachment}],
        }
        institution = world.institution(self.hospital)
        institution.configure({"intake.screen_letters": True})
        item = world.add_item(Item(self.marker, self.patient, self.hospital, "DocumentReference", category))
        content = bundle_file(world, self.patient, self.hospital, (self.marker, letter))
        with world.changing(item.stored):
            await import_file(world, institution, self.patient, content)


class WithholdLetter(Action, frozen=True):
    """{patient} withholds the letter {marker} from other hospitals."""

    is_interruptible = False
    patient: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        letters = [item for item in world.model.items.values() if item.kind == "DocumentReference"]
        item = world.model.items[pick(rng, [letter.marker for letter in letters if letter.rule is None])]
        return cls(item.patient, item.marker)

    async def run(self, world: World) -> None:
        model, item = world.model, require(world.model.items.get(self.marker))
        require(model.is_active(self.patient) and not world.network.faults and item.author in world.members)
        require(item.stored.holds and item.erased.holds is False)
        await world.settle()
        author = world.institution(item.author).session

        def may_receive(reader: Person) -> Answer:
            is_outside_staff = reader.is_staff and reader.institution != item.author
            has_emergency = model.covers(model.emergencies, self.patient, reader.name, item.category)
            return False if is_outside_staff and has_emergency is False else None

        for line in await records_of(author.rpc, world.identity(self.patient)):
            record = await read_own_record(author, line.record) if line.author == author.identity else None
            if record is not None and self.marker in markers_in(record.raw):
                await withhold(world.session(self.patient), line.record, record.header)
                item.rule = may_receive
                world.person(self.patient).states.add(WITHHOLDING)
        await world.settle()
