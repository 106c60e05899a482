"""How devices answer cases with known answers (`consilium.testkit.cases`): streams of messages, alarms, and files.

Each stream has a book of its own, into which its lines go one by one, as from a gateway. Alarms are flagged, answered
and closed on the network, by people of its first institution."""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import UTC
from functools import partial
from pathlib import Path
from secrets import token_bytes
from typing import Any, ClassVar, Final

from consilium.applications.devices import client, contract
from consilium.applications.devices.database import alerts, assignments, device_names
from consilium.applications.devices.database.alerts import Plan
from consilium.applications.devices.database.days import StoredReading, gaps, readings
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.errors import UNKNOWN_DEVICE
from consilium.applications.devices.formats.hub_messages import read_line
from consilium.applications.devices.model.acceptance import Binding, Verdict
from consilium.applications.devices.model.alert_rules import Rule, ThresholdRule, read_rules
from consilium.applications.devices.model.timestamps import format_instant, parse_time_ms
from consilium.applications.devices.tests import replay_files
from consilium.applications.devices.workflows.hub import Gateway, sync_alerts
from consilium.client.operations.records import records
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger import codec
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step

VERDICTS: Final = ("bundle.", "devices.")
"""How the codes begin that say no to a reading, or to its file. Others say that something broke."""
PLAN: Final = "the rule of the file"
PATIENT: Final = "P1"
SINCE: Final = "2000-01-01T00:00:00Z"


@dataclass
class Story:
    """What a case keeps: its book, whom it calls what, and what came of each line."""

    book: DeviceDatabase
    gateway: Gateway
    people: dict[str, bytes] = field(default_factory=dict)
    verdicts: Counter[str] = field(default_factory=Counter)
    contradicting: list[int] = field(default_factory=list)
    messages: int = 0
    rule: Rule | None = None
    devices: set[str] = field(default_factory=set)
    number: int = 0

    def person(self, name: str) -> bytes:
        """Whom a file calls so."""
        return self.people.setdefault(name, token_bytes(ID_BYTES))


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"device", "devices"})
    whole_ms = contract.MINUTE_MS
    whys: ClassVar = {code: () for code in CATALOGUE if code.startswith(VERDICTS)}

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._open = AsyncExitStack()
        self._staff: dict[str, Session] = {}
        self._enrolling = asyncio.Lock()
        self._parsing = asyncio.Lock()
        self._folder = Path()

    @classmethod
    def takes(cls, about: Mapping[str, Any]) -> bool:
        """Files about devices do not name their application, but say how streams are written."""
        return super().takes(about) or "transport" in about

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """The lines of a stream, after the first, which says who had which device. Each has its own time, and the
        network's need not move for it."""
        if len(case.files) != 1 or not case.files[0].endswith(".jsonl"):
            return None
        lines = [json.loads(line) for line in case.read(case.files[0]).splitlines() if line.strip()]
        if "bindings" not in lines[0]:
            return None
        case.notes["bindings"] = lines[0]
        return [{"does": "send", "line": one} for one in lines[1:]]

    async def begin(self, cases: Sequence[Case]) -> None:
        self._folder = Path(
            self._open.enter_context(tempfile.TemporaryDirectory(prefix="consilium-devices-"))
        )

    async def end(self) -> None:
        await self._open.aclose()

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        if "file" in step.said:
            name = str(step.said["file"])
            # Parsing takes seconds. On the event loop, it would make other cases' database calls time out.
            async with self._parsing:
                step.case.notes["known"] = await asyncio.to_thread(
                    replay_files.read, name, step.case.read(name)
                )
            return None
        return await super().act(step)

    # --- streams ------------------------------------------------------------------------------------------------------

    async def do_send(self, step: Step) -> None:
        story = await self._story(step.case)
        line = step.said["line"]
        arrived_ms = parse_time_ms(line["arrived"])
        story.messages += 1
        outcomes = await story.book.take(read_line(json.dumps(line).encode(), UTC, arrived_ms), arrived_ms)
        for outcome in filter(None, outcomes):
            story.verdicts[outcome.verdict] += 1
            story.verdicts["late"] += outcome.is_late
            story.verdicts["out_of_order"] += outcome.is_out_of_order
            if outcome.verdict is Verdict.CONTRADICTING:
                story.contradicting.append(step.number)
            if outcome.refusal is not None:
                raise outcome.refusal()

    # --- alarms -------------------------------------------------------------------------------------------------------

    async def do_reading(self, step: Step) -> None:
        story = await self._story(step.case)
        if story.rule is None:
            raise NotReplayable("a reading by a rule that the case does not have")
        story.number += 1
        device = str(step.said["who"])
        if device not in story.devices:
            story.devices.add(device)
            bound = {
                "device": device,
                "person": str(step.case.setting["rule"].get("person", PATIENT)),
                "since": SINCE,
            }
            await self._bind(story, {"bindings": [bound]})
        line = {"device": device, "number": story.number, "taken": format_instant(step.at_ms or 0)}
        line |= {name: step.said[name] for name in ("kind", "unit", "value", "values") if name in step.said}
        if isinstance(story.rule, ThresholdRule):  # a step that says no more means what the rule is about
            line = {"kind": story.rule.kind.title, "unit": story.rule.unit, **line}
        came = read_line(json.dumps(line).encode(), UTC, step.at_ms or 0)
        await self._follow(story)
        await story.book.take(came, step.at_ms or 0)
        await story.gateway.submit_alerts()

    async def do_answer(self, step: Step) -> None:
        await client.answer(await self._person(str(step.said["who"])), await self._look(step.case))

    async def do_close(self, step: Step) -> None:
        await client.close(await self._person(str(step.said["who"])), await self._look(step.case))

    async def _follow(self, story: Story) -> None:
        """What people did on the ledger meanwhile, as a gateway looks each minute."""
        await sync_alerts(self.network.session(0), story.book)

    # --- what is known afterwards -------------------------------------------------------------------------------------

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        if "known" in case.notes:
            known: Mapping[str, Any] = case.notes["known"]
            return known
        story = await self._story(case)
        return await (self._alarms(case, story) if story.rule is not None else self._stream(story))

    async def _stream(self, story: Story) -> Mapping[str, Any]:
        kept: dict[str, int] = {}
        missing: dict[str, list[int]] = {}
        everybody: list[StoredReading] = []
        for name, who in story.people.items():
            own = await story.book.ask(partial(_readings_of, who=who))
            kept[name] = sum(one.counts for one in own)
            everybody += own
        for gap in await story.book.ask(
            partial(gaps, stored_readings=everybody)
        ):  # also where a device was handed on
            device = (await story.book.ask(partial(device_names.names_of, device_id=gap.device)))[0]
            first, _, count = missing.get(f"{device}, run {gap.run}", [gap.first, 0, 0])
            missing[f"{device}, run {gap.run}"] = [first, gap.last, count + gap.missing]
        return {
            "messages": story.messages,
            **{str(one): count for one, count in story.verdicts.items()},
            "contradicting": story.contradicting,
            "per_person": {name: count for name, count in kept.items() if count},
            "missing_numbers": missing,
        }

    async def _alarms(self, case: Case, story: Story) -> Mapping[str, Any]:
        session = self.network.session(0)
        await self._follow(story)
        found = await story.book.ask(
            partial(_looks_of, who=story.person(case.setting["rule"].get("person", PATIENT)))
        )
        known: dict[str, Any] = {"alarms": len(found)}
        if not found:
            return known
        look, rule = found[0], case.setting["rule"]
        turn_ms = int(rule["answer_within_minutes"]) * contract.MINUTE_MS
        began_ms = look.flagged_ms or 0
        until_ms = look.answered_ms or await session.tip_ms()
        names = {one.identity: name for name, one in self._staff.items()}
        known |= {
            "state": {"flagged": "open", "due": "open"}.get(look.state, look.state),
            "raised_at": format_instant(began_ms),
            "passed_on": min((until_ms - began_ms) // turn_ms, len(rule["responders"]) - 1),
        }
        if look.answered_by is not None and look.answered_ms is not None:
            known["answered_by"] = names[look.answered_by]
            known["answered_after_minutes"] = (look.answered_ms - began_ms) // contract.MINUTE_MS
        return known

    # --- inside -------------------------------------------------------------------------------------------------------

    async def _story(self, case: Case) -> Story:
        if "story" not in case.notes:
            session = self.network.session(0)
            book = await self._open.enter_async_context(
                DeviceDatabase(self._folder / f"{new_id().hex()}.sqlite")
            )
            owner = await book.owner(session.identity)
            story = case.notes["story"] = Story(book, Gateway(session, book, owner))
            await self._bind(story, case.notes.get("bindings", {}))
            if "rule" in case.setting:
                await self._plan(story, case.setting["rule"])
        found: Story = case.notes["story"]
        return found

    async def _bind(self, story: Story, said: Mapping[str, Any]) -> None:
        def write(file: Any) -> None:
            for one in said.get("bindings", ()):
                since_ms = parse_time_ms(one["since"])
                until_ms = parse_time_ms(one["until"]) if "until" in one else None
                binding = Binding(story.person(one["person"]), since_ms, until_ms)
                assignments.bind(file, _device(file, one["device"]), binding, since_ms)
            for name, since in said.get("revoked", {}).items():
                assignments.revoke(file, _device(file, name), parse_time_ms(since), parse_time_ms(since))

        await story.book.change(write)

    async def _plan(self, story: Story, rule: Mapping[str, Any]) -> None:
        """The file's rule, as an institution commits to it, and its patient with every device that sends."""
        story.rule = read_rules([rule["when"]])[0]
        asked = [(await self._person(name)).identity for name in rule["responders"]]
        plan = Plan(PLAN, new_id(), bytes(ID_BYTES), rule["when"], asked, int(rule["answer_within_minutes"]))
        digest = contract.rules_digest(plan.salt, plan.rules)
        await client.plan(self.network.session(0), plan.id, digest, asked, plan.minutes)
        who = story.person(str(rule.get("person", PATIENT)))

        def write(file: Any) -> None:
            alerts.keep_plan(file, plan)
            alerts.watch(file, who, PLAN, 0)

        await story.book.change(write)

    async def _person(self, name: str) -> Session:
        """Somebody who works for the first institution. Cases at the same time may have the same people."""
        async with self._enrolling:
            if name not in self._staff:
                institution = self.network.session(0)
                wallet = Wallet.create(name, "practitioner")
                await records.enrol(institution, "practitioner", wallet)
                self._staff[name] = self.network.session(0, wallet)
        return self._staff[name]

    async def _look(self, case: Case) -> bytes:
        story = await self._story(case)
        await story.gateway.submit_alerts()  # as each minute, for nothing may have come for too long
        who = story.person(str(case.setting["rule"].get("person", PATIENT)))
        found = await story.book.ask(partial(_looks_of, who=who))
        if not found:
            raise contract.UNKNOWN_LOOK("nothing was flagged")
        return found[-1].id


def _readings_of(file: Any, who: bytes) -> list[StoredReading]:
    return readings(file, assignments.person_of(file, who), 0, codec.UINT_MAX)


def _looks_of(file: Any, who: bytes) -> list[alerts.StoredAlert]:
    return alerts.alerts_of(file, assignments.person_of(file, who), 0, codec.UINT_MAX)


def _device(file: Any, name: str) -> int:
    try:
        return device_names.require_device(file, name)
    except Refused as refusal:
        if refusal.code != UNKNOWN_DEVICE.code:
            raise
        return device_names.new_device(file, (name,))
