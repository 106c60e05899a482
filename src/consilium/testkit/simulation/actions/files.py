"""A clinician uploads a raw file, and downloads it. Its name and its content both carry the marker."""

from __future__ import annotations

from random import Random
from typing import Final, Self

from consilium.gateway.protocols.writes.uploads import INLINE_BYTES_MAX
from consilium.testkit.simulation.actions.people import clinicians
from consilium.testkit.simulation.declarations import Action, pick
from consilium.testkit.simulation.markers import new_marker
from consilium.testkit.simulation.model import GENERAL, Item
from consilium.testkit.simulation.world import World

FREQUENCY: Final = 0.15
LABELS: Final = {GENERAL: "N", "restricted": "R"}


class UploadFile(Action, frozen=True):
    """{clinician} uploads a {category} video of {size} bytes for {patient} ({marker})."""

    clinician: str
    patient: str
    category: str
    size: int
    marker: str

    @classmethod
    def choose(cls, world: World, rng: Random) -> Self:
        clinician, patient = pick(rng, clinicians(world)), pick(rng, world.model.patients)
        return cls(
            clinician, patient, pick(rng, LABELS), rng.choice((1_000, INLINE_BYTES_MAX + 1)), new_marker(rng)
        )

    async def run(self, world: World) -> None:
        caller, patient = world.http(self.clinician), world.person(self.patient)
        author = caller.institution.name
        item = world.add_item(
            Item(self.marker, self.patient, author, "Binary", self.category, writer=self.clinician)
        )
        headers = {
            "Content-Type": "video/mp4",
            "Content-Disposition": f'attachment; filename="{self.marker}"',
            "X-Security-Context": f"Patient/{world.identity(self.patient).hex()}",
            "X-Security-Label": LABELS[self.category],
        }
        content = self.marker.encode().ljust(self.size)
        with world.attempt(patient.erased.holds is False or None, "an upload"):
            with world.changing(item.stored):
                reply = (await caller.post("/fhir/Binary", content, headers)).accepted()
            await caller.get(reply.headers["Location"])
