"""How trials answer cases with known answers (`consilium.testkit.cases`): participants, randomisation, data.

Each case is a trial of its own, in which the same institutions play the same parts. A step of a course happens at its
time; a table of people is enrolled pair by pair; a published randomisation is run again.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar, Final

from consilium.applications.trials.errors import BAD_FILE
from consilium.applications.trials.formats import fhir, odm, randomisation_file
from consilium.applications.trials.formats.odm import Export
from consilium.applications.trials.model import random_draw
from consilium.applications.trials.tests.replay_course import Course, Parties
from consilium.client.operations.identity import patients
from consilium.client.wallet import Wallet
from consilium.formats import csv_reader
from consilium.formats.national_identifiers import official_number
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, NotReplayable, Step, admit

RULES: Final = frozenset({"approval", "consent", "random", "withdraw"})
"""Rules by which a file shows that it is about trials with people, where it names no application."""
NOT_OURS: Final = "{} is a registration, and the register's"
TAG_THRESHOLD: Final = 2
PEOPLE_SCHEME: Final = "au-national-id"
"""Of the invented people of FEBRL."""


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"trial", "trials"})
    whys: ClassVar = {code: () for code in CATALOGUE if code.startswith(("carried.", "trials."))}

    # --- what files say -----------------------------------------------------------------------------------------------

    @classmethod
    def takes(cls, about: Mapping[str, Any]) -> bool:
        """By its name; else by the rules that the cases go by."""
        return super().takes(about) or (
            "application" not in about and not RULES.isdisjoint(about.get("rules", ()))
        )

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """The pairs of a table of people, the versions of a participant. Raises NotReplayable for registrations."""
        if len(case.files) != 1:
            raise NotReplayable(NOT_OURS.format(" ".join(case.files)))
        (file,) = case.files
        if file.endswith(".csv"):
            return [
                {"does": "enrol_pair", "pair": one}
                for one in dict.fromkeys(row["pair"] for row in _rows(case))
            ]
        if file.endswith(".xml"):
            return [_step_of(number, one) for number, one in enumerate(_export(case).items, start=1)]
        document = _document(case)
        if "steps" in document:
            return None
        if document.get("type") == "history":
            told = [one["resource"] for one in document["entry"] if "resource" in one]
            steps = [
                {
                    "n": int(one["meta"]["versionId"]),
                    "does": "tell_subject",
                    "at": one["meta"].get("lastUpdated"),
                    "subject": one,
                }
                for one in told
            ]
            return sorted(steps, key=lambda one: one["n"])  # servers tell the newest first
        if _does(document) is None:
            raise NotReplayable(NOT_OURS.format(file))
        return None

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        """Who plays whom; and a trial for each case."""
        committee = await admit(self.network, Wallet.create("an ethics committee", "institution"))
        keeper = await admit(self.network, Wallet.create("a keeper of lists", "institution"))
        sponsor, north, south = (self.network.session(place) for place in range(3))
        self._parties = Parties(sponsor, committee, keeper, {"north": north, "south": south})
        if any(file.endswith(".csv") for case in cases for file in case.files):
            await self._make_tag_key()
        for case in cases:
            if not case.files[0].endswith(".csv") and not {"revealed_seeds", "sources"} & set(
                _document(case)
            ):
                case.notes["course"] = await Course.begin(self._parties, _document(case))

    async def end(self) -> None:
        """Drop the sites' books."""
        if hasattr(self, "_parties"):
            await self._parties.close()

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        """What is a step of a course, the course does."""
        if "file" in step.said:
            document = _document(step.case)
            said = {"does": _does(document), "subject": document}
            return await super().act(replace(step, said=said))
        course: Course | None = step.case.notes.get("course")
        does = getattr(course, str(step.said.get("does")), None)
        if does is None:
            return await super().act(step)
        try:
            await does(step.number, step.said)
        finally:
            await self._parties.heard()
        return None

    async def do_check_list(self, step: Step) -> None:
        """Run a published randomisation again."""
        try:
            randomisation_file.check(step.case.read(step.case.files[0]))
        except randomisation_file.SeedsMissing:
            step.case.notes["known"] = {"answer": "cannot be checked"}
        except Refused as refusal:
            if refusal.code == BAD_FILE.code:
                raise NotReplayable(refusal.words) from None
            raise

    async def do_draw_lots(self, step: Step) -> None:
        """Draw by numbers that everybody knows."""
        said = _document(step.case)
        first, last = said["draws"]
        drawn = random_draw.draw(len(said["people"]), last, said["sources"])
        step.case.notes["known"] = {
            "key": random_draw.key_of(said["sources"]).decode(),
            "draws": [
                {"draw": number, "md5": digest, "chosen": chosen}
                for number, (digest, chosen) in enumerate(drawn, start=1)
                if number >= first
            ],
        }

    async def do_tell_subject(self, step: Step) -> None:
        """What follows from how far somebody is."""
        course: Course = step.case.notes["course"]
        await course.told(fhir.subject(step.said["subject"]))

    async def do_take_item(self, step: Step) -> None:
        """Take a value that another system exported."""
        course: Course = step.case.notes["course"]
        export = _export(step.case)
        step.case.notes["known"] = {
            "subjects": len(export.subjects),
            "forms": export.forms,
            "items": len(export.items),
            "protocol_versions": export.protocols,
        }
        await course.take(export.items[step.said["item"]])

    async def do_enrol_pair(self, step: Step) -> None:
        """Enrol two people who may be one, by their official numbers: each pair in a trial of its own."""
        course = await Course.begin(self._parties, {}, is_drawn=False)
        rows = [one for one in _rows(step.case) if one["pair"] == step.said["pair"]]
        numbers = [official_number(PEOPLE_SCHEME, one["soc_sec_id"]) for one in rows]
        known = await course.enrol_both(numbers, self._members)
        alike = "same id" if numbers[0] == numbers[1] else "other id"
        births = {one["date_of_birth"] for one in rows}
        verdict = "same person" if known else "not known to be enrolled"
        found = step.case.notes.setdefault("known", {}).setdefault("pairs", {})
        found[step.said["pair"]] = [verdict, f"{alike}, {'same' if len(births) == 1 else 'other'} birth"]

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """What a case left to be known."""
        course: Course | None = case.notes.get("course")
        return {**(await course.known() if course else {}), **case.notes.get("known", {})}

    async def _make_tag_key(self) -> None:
        """Of the institutions with a node, each of which has a share."""
        self._members = [await patients.member_of(one) for one in self.network.clients]
        sessions = [self.network.session(place) for place in range(len(self._members))]
        names = [one.institution for one in self._members]
        deals = [await patients.deal(one, names, TAG_THRESHOLD) for one in sessions]
        for one in sessions:
            await patients.install(one, deals)


def _does(document: Mapping[str, Any]) -> str | None:
    """What to do with a file that is one step; None where it is another application's."""
    if document.get("resourceType") == "ResearchSubject":
        return "tell_subject"
    return "check_list" if "revealed_seeds" in document else "draw_lots" if "sources" in document else None


def _rows(case: Case) -> list[dict[str, str]]:
    names, rows = csv_reader.read_table(case.read(case.files[0]))
    return [dict(zip(names, cells, strict=True)) for _, cells in rows]


def _export(case: Case) -> Export:
    """An export of another system. Raises NotReplayable for a registration."""
    if "export" not in case.notes:
        try:
            case.notes["export"] = odm.read(case.read(case.files[0]))
        except Refused:
            raise NotReplayable(NOT_OURS.format(case.files[0])) from None
    found: Export = case.notes["export"]
    return found


def _step_of(number: int, item: odm.Item) -> dict[str, Any]:
    return {"n": number, "does": "take_item", "item": number - 1, **({"at": item.at} if item.at else {})}


def _document(case: Case) -> dict[str, Any]:
    """What a case's file has as JSON; nothing where it is another one."""
    if Path(case.files[0]).suffix != ".json":
        return {}
    try:
        found = json.loads(case.read(case.files[0]).decode("utf-8-sig"))
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}
