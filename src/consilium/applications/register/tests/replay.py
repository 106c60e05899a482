"""How the register answers cases with known answers (`consilium.testkit.cases`): registrations as registries have them.

A step is a file, or one version of a history. Each happens on the day on which the registry was told, so that versions
get the block times that they would have had. Cases of participants, randomisation and data entry are another
application's.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, time as clock
from typing import Any, ClassVar, Final

from consilium.applications.register import client
from consilium.applications.register.client.queries import TrialHistory
from consilium.applications.register.formats import aact, readers
from consilium.applications.register.model.facts import Timing
from consilium.applications.register.model.registration import STATUSES, Registration
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8
from consilium.testkit.cases import Adapter, Case, NotReplayable, Step, admit

TRIALS: Final = frozenset({"approval", "icmje", "outcome"})
"""Rules by which a file shows that it is about trials, where it names no application."""
NOT_OURS: Final = "{} belongs to participants, randomisation or data entry, and no register has it"
NOON: Final = clock(12, tzinfo=UTC)
VERDICTS: Final = ("bundle.", "documents.", "register.")


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"register", "registry", "trial", "trials"})
    whys: ClassVar = {code: () for code in CATALOGUE if code.startswith(VERDICTS)}

    # --- what files say -----------------------------------------------------------------------------------------------

    @classmethod
    def takes(cls, about: Mapping[str, Any]) -> bool:
        """By its name; else by the rules that the cases go by."""
        return super().takes(about) or (
            "application" not in about and not TRIALS.isdisjoint(about.get("rules", ()))
        )

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Each version of a history. Raises NotReplayable where a file is no registration, but something else of a
        trial."""
        for file in case.files:
            if (what := _otherwise(case.read(file))) is not None:
                raise NotReplayable(NOT_OURS.format(f"{file}, {what},"))
        if len(case.files) != 1 or not case.files[0].endswith(".json"):
            return None
        document = _json(case.read(case.files[0]))
        versions = document.get("versions") if isinstance(document, dict) else None
        if not isinstance(versions, list):
            return None
        return [{"n": place, "version": place} for place in range(len(versions))]

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        """Noon of the day on which the registry was told; of a table, of the last of them."""
        try:
            spans = [one.day for one in _registrations(step)]
        except Refused:
            return None
        known = [one.last for one in spans if one is not None]
        return int(datetime.combine(max(known), NOON).timestamp() * 1000) if known else None

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        """Cases about the same trial are of different institutions: what one has said is none of the others'."""
        self._offices = [_Office(self.network.session(place)) for place in range(len(self.network.clients))]
        for case in cases:
            numbers = _numbers(case)
            free = [one for one in self._offices if one.numbers.isdisjoint(numbers)]
            if not free:
                newcomer = Wallet.create("a further institution", "institution")
                free = [_Office(await admit(self.network, newcomer))]
                self._offices += free
            free[0].numbers |= numbers
            case.notes["office"] = free[0]

    async def act(self, step: Step) -> None:
        """Enter what the step says, and once more: it is known then."""
        office: _Office = step.case.notes["office"]
        async with office.lock:
            await self._enter(office.session, step)

    async def _enter(self, session: Session, step: Step) -> None:
        found = _registrations(step)
        for is_again in (False, True):
            for taken in await client.enter(session, found):
                if taken.refusal is not None:
                    raise taken.refusal
                if is_again and taken.is_new:
                    raise ValueError("the same registration was taken twice")
                step.case.notes.setdefault("trials", {})[taken.trial] = None
                step.case.notes.setdefault("versions", {})[taken.version] = step.said.get("version")

    # --- what is known afterwards -------------------------------------------------------------------------------------

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """Of one trial, what its versions say together; of many, each one's verdict."""
        found = await client.look(self.network.clients[0], list(case.notes.get("trials", ())))
        if len(found) != 1:
            verdicts = {one.trial.numbers[0]: _timing(one.facts.registered) for one in found if one.facts}
            said = [one[0] for one in verdicts.values()]
            return {
                "rows": len(found),
                "totals": {one: said.count(one) for one in said},
                "verdicts": verdicts,
            }
        return _of_one(found[0], case.notes["versions"])


@dataclass(eq=False)
class _Office:
    """Where an institution enters trials, one after the other."""

    session: Session
    numbers: set[str] = field(default_factory=set)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


def _of_one(known: TrialHistory, versions: Mapping[int, int | None]) -> dict[str, Any]:
    """The facts about a trial, by the names that files use. A status is said in words or as a code, and a number as a
    number or a text."""
    current, found = known.current, known.facts
    if current is None or found is None:
        return {}
    outcomes = current.outcomes
    one = {
        "registry_number": known.trial.numbers[0] if known.trial.numbers else None,
        "registered": found.registered.day,
        "start": current.status.start_date_struct.date or None,
        "status": _alike("status", current.status.overall_status),
        "planned": current.target,
        "primary_outcomes": len(outcomes.primary_outcomes),
        "secondary_outcomes": len(outcomes.secondary_outcomes),
    }
    return {
        **one,
        "current": one,
        "registered_in_time": _timing(found.registered),
        "changes": {
            step.day: {
                each.what: [_alike(each.what, each.was), _alike(each.what, each.now)] for each in step.changes
            }
            for step in found.steps
        },
        "primary_outcome_text_changed": [
            {"version": versions.get(each.version), "date": each.day, "phase": each.phase}
            for each in found.outcome_changes
        ],
        "kind": "; ".join(each.kind for each in found.outcome_changes) or "none",
    }


def _timing(timing: Timing) -> list[Any]:
    return [timing.verdict] if timing.days is None else [timing.verdict, timing.days]


def _alike(what: str, value: Any) -> Any:
    """All ways in which files write a value."""
    if what == "status":
        return frozenset({value, STATUSES.get(value, value)})
    return frozenset({value, str(value)}) if what == "enrolment" and value is not None else value


def _numbers(case: Case) -> set[str]:
    """Of all trials that a case is about, as far as its files can be read."""
    try:
        return {number for file in case.files for one in _read(case, file) for number in one.numbers}
    except Refused:
        return set()


# --- documents --------------------------------------------------------------------------------------------------------


def _registrations(step: Step) -> list[Registration]:
    """What a step enters: one version of a history, or all of a file. Raises Refused as `forms.read`."""
    if "version" not in step.said:
        return _read(step.case, str(step.said["file"]))
    versions = _json(step.case.read(step.case.files[0]))["versions"]
    return readers.read([json.dumps(versions[step.said["version"]]).encode()])


def _read(case: Case, file: str) -> list[Registration]:
    """Tables belong together, and count as the last of them. Raises Refused as `forms.read`."""
    known: dict[str, list[Registration]] = case.notes.setdefault("read", {})
    if file not in known:
        files = [file]
        if aact.rows_of(as_utf8(case.read(file))) is not None:
            files = list(case.files) if file == case.files[-1] else []
        known[file] = readers.read([case.read(one) for one in files])
    return known[file]


def _otherwise(raw: bytes) -> str | None:
    """What a file has that is no registration, and is not meant to be one."""
    text = as_utf8(raw).lstrip()
    if text[:1] == b"<":
        return "a CDISC ODM document" if b"<ODM" in text[:4_096] else None
    document = _json(text)
    if document is None:
        return "a table of people" if text[:1] not in (b"{", b"[") and aact.rows_of(text) is None else None
    if not isinstance(document, dict):
        return None
    if "steps" in document:
        return "the course of a trial"
    kinds = {document.get("resourceType")} | {
        one["resource"].get("resourceType")
        for one in document.get("entry") or ()
        if isinstance(one, dict) and isinstance(one.get("resource"), dict)
    }
    if "ResearchSubject" in kinds:
        return "a ResearchSubject"
    known = {"protocolSection", "resourceType", "studies", "study", "versions"}
    return None if known & set(document) else "a randomisation"


def _json(raw: bytes) -> Any:
    """None where it is no JSON."""
    try:
        return json.loads(raw)
    except ValueError, RecursionError:
        return None
