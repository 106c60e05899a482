"""Hospitals import genomes, and patients permit single genes. A reader receives those genes and nothing else."""

import gzip
from collections import defaultdict
from dataclasses import replace
from functools import partial
from http import HTTPStatus

from consilium import sdk
from consilium.applications.genomes.demo import data, sample
from consilium.applications.genomes.formats import libraries
from consilium.client import lacks_reason
from consilium.contracts.writing.reasons import REASON_MS
from consilium.testkit.simulation.actions import research
from consilium.testkit.simulation.actions.consents import ConsentIds
from consilium.testkit.simulation.actions.people import DAY_MS, clinicians, hire, hospitals
from consilium.testkit.simulation.attempts import Attempt, Procedure
from consilium.testkit.simulation.declarations import (
    DRAINED,
    ONLY_ALLOWED,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.loop import BEGINS_S
from consilium.testkit.simulation.markers import markers_in, new_marker
from consilium.testkit.simulation.model import Item, all_of, any_of, negate

FREQUENCY = 0.2
GENETICIST = "Mendel"
REMAINDER = "remainder"
VARIANT_IDS = {"CYP2C19": "\trs4244285\t", "APOE": "\trs429358\t", REMAINDER: "\t.\tG\tA\t"}
"""For each part of the sample genome, the text that begins with the ID column of one of its lines."""


class Genomes(defaultdict):
    """The items of all imports, by patient."""

    def __init__(self):
        super().__init__(list)
        self.permissions = defaultdict(list)
        """The consents by patient and gene."""


def may_read(world, item, reader):
    """Return whether a person has a permission for the item's gene, or else a consent for all genetic records."""
    model, parties = world.model, (reader.name, reader.institution)
    permissions = world.state(Genomes).permissions[item.patient, item.kind]
    has_permission = all_of(
        reader.is_staff,
        any_of(model.is_in_force(entry) for entry in permissions if entry.grantee in parties),
        negate(any_of(model.is_blocked(item.patient, party, item.category) for party in parties)),
        negate(model.is_dead(item.patient)),
    )
    # Even the importing hospital needs a consent, so the rule for charts applies as if nobody were the author.
    return any_of((has_permission, model.allows(reader.name, replace(item, rule=None, author=""))))


def check_variants(world, reader, patient, content, route):
    items = world.state(Genomes)[patient]
    world.expect(DRAINED, reader, items, content, route)
    for item in items:
        if item.replaced.holds and item.marker in markers_in(content):
            raise Violation(
                ONLY_ALLOWED, f"{reader} received the replaced variant {item.marker} through {route}"
            )


async def read_genome(world, reader, patient):
    """Read through htsget as the geneticist, and with the person's own key otherwise."""
    identity, route = world.identity(patient), "read_genomes"
    is_owed = any(world.model.owes(reader, item) for item in world.state(Genomes)[patient])
    with world.attempt(is_owed or None, "a read"):
        if reader == GENETICIST:
            reply = await world.http(reader).get(f"/apps/genomes/variants/{identity.hex()}")
            content, route = b"" if reply.status == HTTPStatus.NOT_FOUND else reply.accepted().body, "htsget"
        else:
            purpose = "TREAT" if world.person(reader).is_staff else "PATRQT"
            genomes = await sdk.genomes.read_genomes(world.session(reader), purpose, identity)
            files = [region.data for genome in genomes for region in genome.regions.values()]
            content = gzip.decompress(b"".join([*files, *(genome.remainder or b"" for genome in genomes)]))
            world.receive(reader, content, route)
        check_variants(world, reader, patient, content, route)


class HireGeneticist(Procedure, frozen=True):
    """North hires Mendel, who reads genomes through htsget."""

    is_preparation = True

    async def perform(self, world):
        await hire(world, GENETICIST, "North", "clinician", "genomes.reader")


class Import(Attempt, frozen=True):
    """{actor} imports {patient}'s genome, with {first} in CYP2C19, {second} in APOE and {third} elsewhere."""

    opening = 1
    weight = 0.6
    patient: str
    first: str
    second: str
    third: str

    @classmethod
    def candidates(cls, world, rng):
        require(libraries.is_installed())
        markers = [new_marker(rng) for _ in VARIANT_IDS]
        return [cls(world.person(patient).institution, patient, *markers) for patient in world.model.patients]

    @property
    def markers(self):
        return dict(zip(VARIANT_IDS, (self.first, self.second, self.third), strict=True))

    async def run(self, world):
        model = world.model
        # An enrolment lets a hospital write for one year, and the model does not know the other reasons to write.
        if not model.is_before(BEGINS_S * 1_000 + REASON_MS):
            # An overlapping revocation or block may end the reason, so the action depends on these provisions.
            model.covers((*model.consents.values(), *model.blocks.values()), self.patient, self.actor)
            session = world.institution(self.actor).session
            require(not await lacks_reason(session, session.identity, world.identity(self.patient)))
        await super().run(world)

    def changes(self, world):
        require(world.model.is_active(self.patient))
        items = world.state(Genomes)[self.patient]
        facts = [item.replaced for item in items]
        for part, marker in self.markers.items():
            item = world.add_item(Item(marker, self.patient, self.actor, part, "genetics"))
            item.rule = partial(may_read, world, item)
            items.append(item)
            facts.append(item.stored)
        return facts

    async def perform(self, world, session):
        vcf = sample.vcf()
        for part, text in VARIANT_IDS.items():
            vcf = vcf.replace(text, text.replace(text.split()[0], self.markers[part]))
        await data.import_sample(session, world.session(self.patient), vcf)


class Permit(Attempt, frozen=True):
    """{actor} tries to let {reader} read the gene {gene} for {days} days ({name})."""

    weight = 1.5
    name: str
    reader: str
    gene: str
    days: int

    @classmethod
    def candidates(cls, world, rng):
        reader = pick(rng, [GENETICIST, *clinicians(world), *hospitals(world)])
        terms = (
            research.next_consent_name(world),
            reader,
            rng.choice(("CYP2C19", "APOE")),
            rng.choice((30, 400)),
        )
        return [cls(patient, *terms) for patient in world.model.patients]

    def is_allowed(self, world):
        require(self.reader in world.identities)
        return any_of(item.stored.holds for item in world.state(Genomes)[self.actor])

    def changes(self, world):
        entry = research.add_narrow_consent(world, self.name, self.actor, self.reader, self.days)
        world.state(Genomes).permissions[self.actor, self.gene].append(entry)
        return [entry.granted]

    async def perform(self, world, session):
        until_ms = session.clock_ms + self.days * DAY_MS
        granted = await sdk.genomes.permit(session, world.identity(self.reader), [self.gene], until_ms)
        world.state(ConsentIds)[self.name] = granted.permission.consent


class Read(Action, frozen=True):
    """{reader} requests {patient}'s genome."""

    weight = 2.5
    reader: str
    patient: str

    @classmethod
    def choose(cls, world, rng):
        patient = pick(rng, [name for name, items in world.state(Genomes).items() if items])
        return cls(pick(rng, [GENETICIST, GENETICIST, *clinicians(world), *world.model.patients]), patient)

    async def run(self, world):
        await read_genome(world, self.reader, self.patient)


@invariant("end")
async def every_reader_receives_exactly_the_permitted_genes(world):
    for patient in sorted(name for name, items in world.state(Genomes).items() if items):
        for reader in (patient, GENETICIST, *clinicians(world)):
            if world.model.is_active(reader) and world.person(reader).institution in world.members:
                await read_genome(world, reader, patient)
