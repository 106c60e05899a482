"""How the supply chain answers cases with known answers (`consilium.testkit.cases`): each party records its own events,
with its own book.

A step is an event of a document, or of a large file; a scanned code; or a document that is read as a whole. Events of a
large file go at the same time, unless they are about the same things.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Hashable, Mapping, Sequence
from typing import Any, ClassVar, Final

from consilium.applications.supply.formats import codes, documents
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import (
    ErrorDeclaration,
    Event,
    Packing,
    Transformation,
    Unpacking,
)
from consilium.applications.supply.model.expiry import midnight_after
from consilium.applications.supply.tests.replay_facts import Found
from consilium.applications.supply.tests.replay_order import Order
from consilium.applications.supply.tests.replay_parties import Numbers, Parties
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step

WHYS: Final[Mapping[str, tuple[str, ...]]] = {
    "supply.already_packed": ("already-packed",),
    "supply.bad_check_digit": ("check-digit",),
    "supply.bad_date": ("date",),
    "supply.bad_document": ("malformed",),
    "supply.bad_period": ("expired",),
    "supply.expired": ("expired",),
    "supply.id_conflict": ("id-conflict",),
    "supply.inside_another": ("inside-another",),
    "supply.more_than_there": ("over-quantity",),
    "supply.nesting_cycle": ("nesting-cycle",),
    "supply.no_key": ("no-gtin",),
    "supply.not_accredited": ("not-issuer",),
    "supply.not_in_case": ("not-holder", "inside-another"),
    "supply.not_in_shipment": ("not-in-shipment",),
    "supply.not_the_author": ("not-author",),
    "supply.not_the_holder": ("not-holder",),
    "supply.not_the_maker": ("not-issuer",),
    "supply.on_its_way": ("not-holder", "in-transit"),
    "supply.recalled": ("recalled",),
    "supply.removed": ("taken-out",),
    "supply.repeated_event": ("repeated-event",),
    "supply.reversed_too_late": ("revert-too-late",),
    "supply.serial_taken": ("already-commissioned",),
    "supply.sold_already": ("already-dispensed",),
    "supply.stolen": ("stolen",),
    "supply.suspect": ("suspect",),
    "supply.too_long": ("too-long",),
    "supply.too_short": ("too-short",),
    "supply.unknown_pack": ("not-holder",),
}
"""The words of the files for the reasons of this application."""
VERDICTS: Final = ("bundle.", "supply.")
SCANS: Final = "scans"
"""A kind of case: codes, each with what it says."""


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"supply", "supply-chain", "supply chain"})
    whys: ClassVar = {code: WHYS.get(code, ()) for code in CATALOGUE if code.startswith(VERDICTS)}
    at_once: ClassVar = 2_048

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._parties = Parties(network)
        self._numbers = Numbers({})

    # --- what files say ---------------------------------------------------------------------------------------------

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Codes that were scanned."""
        if case.said.get("kind") != SCANS:
            return None
        found = [one for file in case.files for one in json.loads(case.read(file))["scans"]]
        told = ("scan", "expect", "why", "about")
        return [
            {
                **{name: one[name] for name in told if name in one},
                "answer": {name: value for name, value in one.items() if name not in told},
            }
            for one in found
        ]

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        """When an event happened, or was declared wrong."""
        try:
            told = _told(step)
        except Refused:
            return None
        if isinstance(told, ErrorDeclaration):
            return told.declared_ms
        return None if told is None else told.time_ms

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        """Until the first lot of the file ends; where a sale is taken back, the day counts too."""
        ends: list[int | None] = step.case.notes.setdefault("ends", [])
        if not ends:
            events = _events(step.case, step.case.files[0])
            days = [
                one.last_day
                for one in events
                if not isinstance(one, ErrorDeclaration) and hasattr(one, "last_day")
            ]
            has_corrections = any(isinstance(one, ErrorDeclaration) for one in events)
            ends.append(
                None if has_corrections else min(midnight_after(day) for day in days if day is not None)
            )
        return ends[0]

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        """Events of a large file have an order of their own."""
        return (step.case, step.number) if _is_event(step.said) else step.case

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        await self._parties.begin(cases[0].about.get("parties", {}))
        self._numbers = Numbers(self._parties.prefixes)

    async def end(self) -> None:
        await self._parties.end()

    async def act(self, step: Step) -> Mapping[str, Any] | None:
        if "scan" in step.said:
            scan = codes.scanned(step.said["scan"])
            return {name: str(value) for name in scan.__struct_fields__ if (value := getattr(scan, name))}
        told = _told(step)
        if told is None:
            await asyncio.to_thread(documents.read, step.case.read(step.said["file"]))
            return None
        by = step.said.get("by") or self._by(told)
        if _is_event(step.said):
            await self._in_order(step, told, by)
        else:
            await self._record(step, told, by)
        return None

    async def _in_order(self, step: Step, told: Event | ErrorDeclaration, by: str | None) -> None:
        order: Order | None = step.case.notes.get("order")
        if order is None:
            events = _events(step.case, step.case.files[0])
            order = step.case.notes["order"] = Order(events, [self._by(one) for one in events])
        await order.turn(step.number)
        recording = asyncio.create_task(self._record(step, told, by))
        order.handed_in(step.number)
        try:
            await recording
        finally:
            order.decided(step.number)

    async def _record(self, step: Step, told: Event | ErrorDeclaration, by: str | None) -> None:
        if by is None:
            raise NotReplayable("nobody is named who recorded the event")
        document = hashlib.sha256(_file(step).encode()).digest()
        mine = self._numbers.event(step.case, told)
        (outcome,) = await self._parties.recorder(by).record([ReportedEvent(mine, document)])
        if outcome.refusal is not None:
            raise outcome.refusal

    def _by(self, told: Event | ErrorDeclaration) -> str | None:
        event = told.event if isinstance(told, ErrorDeclaration) else told
        return self._parties.at(event.place)

    # --- what is known afterwards -------------------------------------------------------------------------------------

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """Of documents that are read, which events they have; of others, where everything is."""
        told = [one for file in case.files for one in _events(case, file)]
        if case.said.get("kind"):
            hashes = {one.hash for one in told if not isinstance(one, ErrorDeclaration)}
            return {"events": len(told), "distinct_events": len(hashes), "event_hash": frozenset(hashes)}
        named = {self._numbers.key(case, key): None for one in told for key in _keys(one)}
        texts = [case.read(file).decode("utf-8", "replace") for file in case.files]
        return await Found(self._parties, self._numbers).of(case, texts, list(named))


def _is_event(said: Mapping[str, Any]) -> bool:
    """Whether a step is itself an event, as in a large file."""
    return "eventTime" in said


def _file(step: Step) -> str:
    return str(step.said.get("file", step.case.files[0]))


def _told(step: Step) -> Event | ErrorDeclaration | None:
    """The event that a step is; None where it is a whole document, or a code."""
    if not _is_event(step.said) and "event" not in step.said:
        return None
    events = _events(step.case, _file(step))
    number = step.number if _is_event(step.said) else step.said["event"]
    if not 0 <= number < len(events):
        raise NotReplayable(f"{_file(step)} has no event {number}")
    return events[number]


def _events(case: Case, file: str) -> Sequence[Event | ErrorDeclaration]:
    """The events of a file, which is read once."""
    known: dict[str, Sequence[Event | ErrorDeclaration]] = case.notes.setdefault("events", {})
    if file not in known:
        known[file] = documents.read(case.read(file))
    return known[file]


def _keys(told: Event | ErrorDeclaration) -> list[gs1_keys.Key]:
    event = told.event if isinstance(told, ErrorDeclaration) else told
    found = [*event.items, *(one.of for one in event.amounts)]
    if isinstance(event, Transformation):
        found += event.made
    return [*found, event.case] if isinstance(event, Packing | Unpacking) else found
