"""Clinicians store and retrieve studies through DICOMweb. The images follow the same rules as any record."""

from __future__ import annotations

from contextlib import suppress
from importlib.util import find_spec
from random import Random
from typing import Final, Self

from consilium.testkit.simulation.actions.charts import DIAGNOSES, WITHHELD, get_from_chart
from consilium.testkit.simulation.actions.inputs import register_number
from consilium.testkit.simulation.actions.people import chart_readers, clinicians
from consilium.testkit.simulation.declarations import (
    NOTHING_LOST,
    Action,
    Skip,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Item
from consilium.testkit.simulation.world import World

AS_STORED: Final = {"Accept": 'multipart/related; type="application/dicom"; transfer-syntax=*'}


class Studies(dict[str, tuple[str, list[bytes]]]):
    """The UID and the files of each study, by its marker."""


class StoreStudy(Action, frozen=True):
    """{clinician} stores a {category} study of {patient}, and sends it again ({marker})."""

    weight = 2
    clinician: str
    patient: str
    category: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        category = rng.choice((GENERAL, GENERAL, "hiv"))
        return cls(pick(rng, clinicians(world)), pick(rng, world.model.patients), category, new_marker(rng))

    async def run(self, world: World) -> None:
        require(
            find_spec("pydicom")
            and world.model.is_active(self.patient)
            and self.clinician in clinicians(world)
        )
        from consilium.testkit.synthetic import studies

        await world.once(register_number, world.institution(self.clinician).name, self.patient)
        caller, seed = world.http(self.clinician), len(world.state(Studies))
        patient = {"id": world.identity(self.patient).hex()}
        description = f"CT chest, {DIAGNOSES[self.category][1]}, {self.marker}"
        files = list(studies.generate_study(patient, 2, 16, seed, StudyDescription=description))
        item = Item(
            self.marker,
            self.patient,
            caller.institution.name,
            "ImagingStudy",
            self.category,
            writer=self.clinician,
        )
        with world.changing(world.add_item(item).stored):
            world.state(Studies)[self.marker] = studies.study_uid(seed), files
            for _ in range(2):
                body = b"".join(studies.stow_body(files))
                (await caller.post("/dicomweb/studies", body, {"Content-Type": studies.STOW_TYPE})).accepted()


class RetrieveStudy(Action, frozen=True):
    """{reader} tries to retrieve the study {marker}."""

    weight = 3
    reader: str
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        return cls(pick(rng, chart_readers(world)), pick(rng, world.state(Studies)))

    async def run(self, world: World) -> None:
        uid, files = require(world.state(Studies).get(self.marker))
        item = world.model.items[self.marker]
        path = f"/dicomweb/studies/{uid}?PatientID={world.identity(item.patient).hex()}"
        with world.attempt(world.model.owes(self.reader, item) or None, "a retrieval"):
            reply = await get_from_chart(world, self.reader, item.patient, path, AS_STORED)
            if reply.status not in WITHHELD:
                reply.accepted()
            if world.must_deliver(self.reader, item) and any(reply.body.count(file) != 1 for file in files):
                raise Violation(
                    NOTHING_LOST, f"{self.reader} did not receive each image of {self.marker} once"
                )


@invariant("end")
async def every_clinician_gets_the_permitted_studies(world: World) -> None:
    """Each clinician asks for each study after the faults have healed."""
    for marker in world.state(Studies):
        for clinician in clinicians(world):
            with suppress(Skip):
                await RetrieveStudy(clinician, marker).run(world)
