"""A trial whose course a case tells: each verb of its steps is a method, done by whoever does that at the terminal
too."""

from __future__ import annotations

import asyncio
import re
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, nullcontext
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any, Final

from consilium.applications.trials import client
from consilium.applications.trials.client import (
    data_entry,
    data_import,
    emergency,
    national_identifiers,
    queries,
)
from consilium.applications.trials.contract.participants import ENROLLED_ALREADY
from consilium.applications.trials.contract.trial import Apart, Design, Drawing
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.errors import BROKEN_TRAIL, OF_AGE
from consilium.applications.trials.formats.fhir import Subject
from consilium.applications.trials.formats.odm import Item
from consilium.applications.trials.model import audit_trail, participant_key
from consilium.applications.trials.model.audit_trail import OWN_CONSENT
from consilium.applications.trials.model.participant_key import ParticipantKey
from consilium.client.events import wait_until_visible
from consilium.client.operations.identity.patients import Member
from consilium.client.session import Session, new_id
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.formats.national_identifiers import OfficialNumber
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

DESIGN: Final = Design([1, 1], [4], 1, 256)
REGISTERED_WITHIN_DAYS: Final = 21
OF_AGE_YEARS: Final = 18
ARM: Final = "assigned arm"

_APART: Final = re.compile(r"\bwho is in ([^\s,;]+)(?:,? or left it less than (\d+) days?)?", re.IGNORECASE)
_OF_AGE: Final = re.compile(r"of age\D{0,4}(\d+)", re.IGNORECASE)
_TAG: Final = Tag("consilium/trials/replayed-tag/1")


@dataclass
class Parties:
    """Who plays whom in all cases. The sites write their books into `folder`."""

    sponsor: Session
    committee: Session
    keeper: Session
    sites: dict[str, Session]
    folder: tempfile.TemporaryDirectory[str] = field(default_factory=tempfile.TemporaryDirectory)
    publishing: asyncio.Lock = field(default_factory=asyncio.Lock)
    """The sponsor of all cases publishes one thing after the other."""
    open_logs: AsyncExitStack = field(default_factory=AsyncExitStack)

    async def heard(self) -> None:
        """What one of them did, the nodes of the others know."""
        await wait_until_visible(
            *[one.rpc for one in (self.sponsor, self.committee, self.keeper, *self.sites.values())]
        )

    async def close(self) -> None:
        """Close and delete the sites' logs."""
        await self.open_logs.aclose()
        self.folder.cleanup()


@dataclass
class Course:
    """A trial of a case. `versions` are the numbers of papers by their kind and name; `slips` those of people."""

    parties: Parties
    trial: bytes
    rules: str
    steps: Sequence[Mapping[str, Any]] = ()
    others: dict[str, Course] = field(default_factory=dict)
    versions: dict[tuple[str, str], int] = field(default_factory=dict)
    slips: dict[str, ParticipantKey] = field(default_factory=dict)
    adults: dict[str, ParticipantKey] = field(default_factory=dict)
    """Slips that took the place of a parent's."""
    status: str = "candidate"
    """What another system told last, of what was taken."""
    entries: dict[int, tuple[str, int]] = field(default_factory=dict)
    reactions: dict[str, bytes | None] = field(default_factory=dict)
    """None for those that have no due time."""
    is_waiting: bool = False
    """Whether data was taken that is not handed in."""
    import_logs: dict[bytes, SiteLog] = field(default_factory=dict)
    """The sites' logs that stay open, because an import has a step for each of its many values."""

    @classmethod
    async def begin(cls, parties: Parties, setting: Mapping[str, Any], *, is_drawn: bool = True) -> Course:
        """Begin a trial by the rules that a file tells, and others that exclude it."""
        rules = " ".join(setting.get("trial", {}).get("protocol_rules", ()))
        others, apart = {}, []
        for name, days in _APART.findall(rules):
            others[name] = await cls.begin(parties, {}, is_drawn=False)
            apart.append(Apart(others[name].trial, int(days or 0)))
        keeper = parties.keeper.identity
        drawn = Drawing(
            DESIGN, [parties.sponsor.identity, parties.committee.identity], keeper, keeper, keeper, True
        )
        numbered = "takes part once" in rules or bool(apart)
        made, _ = await client.begin(
            parties.sponsor,
            parties.committee.identity,
            drawn if is_drawn else None,
            numbered=numbered,
            apart=apart,
        )
        for site in parties.sites.values():
            await client.admit(parties.sponsor, made, site.identity, keeper)
        for session in (parties.sponsor, parties.committee) if is_drawn else ():
            await client.commit(session, made)
        await parties.heard()
        if is_drawn:
            await client.draw(parties.keeper, made)
            await parties.heard()
        return cls(parties, made, rules, setting.get("steps", ()), others)

    # --- papers -------------------------------------------------------------------------------------------------------

    async def register(self, number: int, said: Mapping[str, Any]) -> None:
        """Publish what a registry has."""
        await self._version("protocol", said["protocol"])
        outcomes = said.get("primary_outcomes")
        if outcomes is None:  # an amendment that leaves them as they are
            return
        content = "\n".join([self.trial.hex(), str(said["protocol"]), *outcomes]).encode()
        async with self.parties.publishing:
            await client.register(self.parties.sponsor, self.trial, content, outcomes, "text/plain")

    amend = register

    async def approve(self, number: int, said: Mapping[str, Any]) -> None:
        """Approve a protocol or a form, which the committee was given."""
        for paper in ("protocol", "form"):
            if paper in said:
                version = await self._version(paper, said[paper])
                await client.approve(self.parties.committee, self.trial, paper, version)

    async def publish_form(self, number: int, said: Mapping[str, Any]) -> None:
        """Put a form in force."""
        again = said.get("reconsent_by")
        await client.enforce(
            self.parties.sponsor,
            self.trial,
            await self._version("form", said["form"]),
            from_ms=_ms(said["in_force"]) if said.get("in_force") else 0,
            again_by_ms=_ms(again) if again else None,
        )

    async def _have_papers(self) -> None:
        """What a case does not speak of is approved."""
        for paper in ("protocol", "form"):
            if (paper, "1.0") not in self.versions:
                await self.approve(0, {paper: "1.0"})
                await self.parties.heard()

    async def _version(self, paper: str, name: str) -> int:
        """The ledger numbers versions as they are submitted, and a case may speak of a later one first."""
        for earlier in sorted({str(one[paper]) for one in self.steps if paper in one}, key=_in_order):
            if _in_order(earlier) < _in_order(str(name)):
                await self._submitted(paper, earlier)
        return await self._submitted(paper, str(name))

    async def _submitted(self, paper: str, name: str) -> int:
        if (paper, name) not in self.versions:
            content = f"{self.trial.hex()} {paper} {name}".encode()
            async with self.parties.publishing:
                version, _ = await client.submit(self.parties.sponsor, self.trial, paper, content)  # type: ignore[arg-type]
            await self.parties.heard()
            self.versions[paper, name] = version
        return self.versions[paper, name]

    # --- people -------------------------------------------------------------------------------------------------------

    async def consent(self, number: int, said: Mapping[str, Any]) -> None:
        """Sign a form; or in person, where another signed before."""
        person, site = str(said["person"]), self._site(said)
        version = await self._version("form", said["form"])
        known, in_person = self.slips.get(person), said.get("who", "participant") == "participant"
        async with self._book(site) as book:
            of_age_ms = None if in_person else self._of_age_ms(self._said_of(person, "born"))
            if of_age_ms is not None and of_age_ms <= site.clock_ms:
                raise OF_AGE(person)
            if known is not None and in_person and _is_child(book, known.participant):
                is_again = (known.participant, OWN_CONSENT) in book.current_entries
                one = await queries.participant(site, known.participant)
                adult = await data_entry.grown(
                    site, book, known.participant, by="the investigator", form=version
                )
                if is_again or one.form != version:  # the ledger has to know of a newer form at once
                    await client.consent(site, data_entry.own_consent(book, known.participant))
                    self.adults[person] = adult
                return
            own = known or participant_key.new()
            until_ms = site.clock_ms + DAY_MS
            await client.consent(
                site, own.consent(site.chain_id, self.trial, site.identity, version, until_ms=until_ms)
            )
            self.slips[person] = own
            if known is None:
                await book.save_person(Person(participant=own.participant, name=person, of_age_ms=of_age_ms))

    async def enrol(self, number: int, said: Mapping[str, Any]) -> None:
        """Enrol somebody, whom another trial may have. Whose tag the file does not say has one of their own."""
        known_as = self._said_of(str(said["person"]), "tag", said) or str(said["person"])
        tag = _tagger(known_as)
        for name in said.get("elsewhere", ()):
            other = await self._other(name)
            if known_as not in other.slips:
                await other.take_in(known_as, tag)
        protocol = await self._version("protocol", said["protocol"]) if "protocol" in said else None
        await self._require_own_consent(said)
        await client.enrol(self._site(said), self._whose(said), tag, protocol=protocol)

    async def take_in(self, person: str, tag: national_identifiers.Tagger | None) -> None:
        """Let somebody take part in this trial, from its first paper on."""
        await self._have_papers()
        await self.consent(0, {"person": person, "who": "participant", "form": "1.0"})
        await client.enrol(self._site({}), self.slips[person].participant, tag)
        await self.parties.heard()

    async def leaves(self, number: int, said: Mapping[str, Any]) -> None:
        """Somebody leaves another trial."""
        other = await self._other(said["trial"])
        known_as = self._said_of(str(said.get("person")), "tag", said) or str(said.get("person"))
        if known_as not in other.slips:
            await other.take_in(known_as, _tagger(known_as))
        await other.withdraw(number, {"person": known_as})

    async def withdraw(self, number: int, said: Mapping[str, Any]) -> None:
        """Leave, with the participant's own slip, at any institution."""
        person, carrier = str(said["person"]), self.parties.committee
        own = self.adults.get(person) or self.slips.get(person) or participant_key.new()
        until_ms = carrier.clock_ms + DAY_MS
        await client.leave(
            carrier, own.leave(carrier.chain_id, until_ms=until_ms, participant=self._whose(said))
        )

    async def randomise(self, number: int, said: Mapping[str, Any]) -> None:
        """Give somebody a place."""
        await self._require_own_consent(said)
        await client.randomise(self._site(said), self._whose(said))

    async def unblind(self, number: int, said: Mapping[str, Any]) -> None:
        """Open the blind at the emergency desk, and enter it."""
        desk, folder = self.parties.keeper, Path(self.parties.folder.name) / f"{self.trial.hex()}.desk"
        await client.assign(desk, self.trial)
        await emergency.stock(desk, self.trial, folder)
        emergency.open_now(folder, desk.wallet, self._whose(said), said.get("reason") or "", desk.clock_ms)
        await client.unblind(desk, folder)

    async def told(self, subject: Subject) -> None:
        """What follows from how far somebody is, as another system tells it."""
        person = {"person": subject.identifier}
        if subject.is_enrolled or subject.has_left:
            if subject.has_consent and subject.identifier not in self.slips:
                await self._have_papers()
                await self.consent(0, {**person, "who": "participant", "form": "1.0"})
            one = await queries.participant(self._site(person), self._whose(person))
            if subject.has_left and one.state != "left":
                await self.withdraw(0, person)
            elif subject.is_enrolled:
                if one.state != "enrolled":
                    await self.enrol(0, person)
                for what, arm in ((ARM, subject.assigned), ("actual arm", subject.actual)):
                    if arm is not None:
                        await self.take(Item("", "", subject.identifier, f"visit {what}", arm))
        self.status = subject.status

    async def enrol_both(self, both: Sequence[OfficialNumber], members: Sequence[Member]) -> bool:
        """Enrol somebody at one site, and somebody at another. Returns whether they were known to be one person."""
        await self._have_papers()
        for place, (number, where) in enumerate(zip(both, self.parties.sites, strict=True)):
            person = {"person": f"{len(self.slips)}", "site": where}
            self.steps = [*self.steps, person]
            await self.consent(0, {**person, "who": "participant", "form": "1.0"})
            site = self._site(person)
            try:
                await client.enrol(
                    site, self._whose(person), national_identifiers.tagger(site, number, members)
                )
            except Refused as refusal:
                if place and refusal.code == ENROLLED_ALREADY.code:
                    return True
                raise
        return False

    # --- data ---------------------------------------------------------------------------------------------------------

    async def record(self, number: int, said: Mapping[str, Any]) -> None:
        """Enter a value, and hand it in."""
        site = self._site(said)
        async with self._book(site) as book:
            value, by = str(said.get("value", "done")), "the investigator"
            entry = await data_entry.enter(
                site, book, self._whose(said), f"visit {said['visit']}", value, by=by
            )
            self.entries[number] = (self._site_name(said), entry.number)
            await client.record(site, self.trial, book)

    async def correct(self, number: int, said: Mapping[str, Any]) -> None:
        """Correct a value."""
        if said["of"] not in self.entries:
            raise BROKEN_TRAIL(f"step {said['of']} entered nothing")
        where, entry = self.entries[said["of"]]
        site = self.parties.sites[where]
        async with self._book(site) as book:
            reason = said.get("reason") or ""
            made = await data_entry.correct(
                site, book, entry, str(said["value"]), by="the investigator", reason=reason
            )
            self.entries[number] = where, made.number
            await client.record(site, self.trial, book)

    async def take(self, item: Item) -> None:
        """Take what another system recorded of somebody; `known` hands it in."""
        if item.subject not in self.slips:
            await self._have_papers()
            await self.consent(0, {"person": item.subject, "who": "participant", "form": "1.0"})
            await self.enrol(0, {"person": item.subject})
        site = self._site({"person": item.subject})
        if site.identity not in self.import_logs:
            self.import_logs[site.identity] = await self.parties.open_logs.enter_async_context(
                self._book(site)
            )
        async with self._book(site) as book:
            refusals = [one.refusal for one in await data_import.take(site, book, [item]) if one.refusal]
        if refusals:
            raise refusals[0]
        self.is_waiting = True

    async def commit_plan(self, number: int, said: Mapping[str, Any]) -> None:
        """The plan of the analysis is final."""
        await client.plan(self.parties.sponsor, self.trial, str(said["plan"]).encode())

    async def lock(self, number: int, said: Mapping[str, Any]) -> None:
        """Lock the data."""
        await client.lock(self.parties.sponsor, self.trial)

    async def reveal_arms(self, number: int, said: Mapping[str, Any]) -> None:
        """Both give their seeds."""
        for session in (self.parties.sponsor, self.parties.committee):
            await client.reveal(session, self.trial)

    async def report(self, number: int, said: Mapping[str, Any]) -> None:
        """Publish results."""
        outcomes = said["primary_outcomes"]
        content = "\n".join([self.trial.hex(), *outcomes]).encode()
        async with self.parties.publishing:
            await client.report(self.parties.sponsor, self.trial, content, outcomes)

    async def learn_of_reaction(self, number: int, said: Mapping[str, Any]) -> None:
        """The sponsor learns of a reaction. Only one that is serious and unexpected has a due time."""
        made = None
        if said.get("serious", True) and said.get("unexpected", True):
            fatal = bool(said.get("fatal") or said.get("life_threatening"))
            made, _ = await client.alert(self.parties.sponsor, self.trial, fatal=fatal)
        self.reactions[said["event"]] = made

    async def report_reaction(self, number: int, said: Mapping[str, Any]) -> None:
        """It reports it."""
        if (known := self.reactions.get(said["event"], new_id())) is not None:
            await client.notify(self.parties.sponsor, known, f"Reaction {said['event']}.")

    # --- what is known afterwards -------------------------------------------------------------------------------------

    async def known(self) -> dict[str, Any]:
        """What the ledger and the sponsor know, by the names that files use."""
        for site in self.parties.sites.values() if self.is_waiting else ():
            async with self._book(site) as book:
                await client.record(site, self.trial, book)
        await self.parties.heard()
        sponsor = self.parties.sponsor
        found = await queries.look(sponsor, self.trial)
        course, after_days = found.course, found.registered_after_days
        entries = [
            await data_entry.read(sponsor, self.trial, site.identity) for site in self.parties.sites.values()
        ]
        values = [one for some in entries for one in some if one.what != OWN_CONSENT]
        now = [one for some in entries for one in audit_trail.current(some) if one.what != OWN_CONSENT]
        reactions = await queries.reactions(sponsor, self.trial)
        told = [name for name, one in self.reactions.items() if one and reactions[one].is_late(0)]
        arms = {one.what: one.value for one in now}
        # Where a file asks for one value, it means the one that was corrected.
        asked = next((one for one in now if one.of is not None), now[0] if now else None)
        first = next(
            (
                one
                for one in values
                if asked and (one.participant, one.what) == (asked.participant, asked.what)
            ),
            None,
        )
        return {
            "enrolled": course.enrolled,
            "active": course.enrolled - course.left,
            "withdrawn": course.left,
            "randomised": course.randomised,
            "unblinded": course.opened,
            "records": sum(one.of is None for one in values),
            "corrections": sum(one.of is not None for one in values),
            "value_now": _number(asked.value) if asked else None,
            "value_first": _number(first.value) if first else None,
            "reactions": len(self.reactions),
            "reported_late": told,
            "revealed": course.revealed_ms is not None,
            "reported": course.reports,
            "protocol_versions": course.protocols,
            "registered_days_before_first_enrolment": None if after_days is None else -after_days,
            "registered_days_after_first_enrolment": after_days,
            "within_21_days": after_days is not None and after_days <= REGISTERED_WITHIN_DAYS,
            "status_now": self.status,
            "arm": arms.get(f"visit {ARM}"),
            "assigned": arms.get(f"visit {ARM}"),
            "actual": arms.get("visit actual arm"),
        }

    # --- inside -------------------------------------------------------------------------------------------------------

    def _site_name(self, said: Mapping[str, Any]) -> str:
        """Where somebody is: any of their steps may say it. The file's sites take turns at those who play them."""
        named = list(dict.fromkeys(str(one["site"]) for one in self.steps if one.get("site")))
        where, playing = self._said_of(str(said.get("person")), "site"), list(self.parties.sites)
        return playing[0 if where is None else named.index(where) % len(playing)]

    def _said_of(self, person: str, name: str, *first: Mapping[str, Any]) -> str | None:
        """What the first step says of somebody that says it at all."""
        theirs = [*first, *(one for one in self.steps if str(one.get("person")) == person)]
        return next((str(one[name]) for one in theirs if one.get(name)), None)

    async def _other(self, name: str) -> Course:
        """Another trial: one that the rules do not name excludes nobody."""
        if name not in self.others:
            self.others[name] = await self.begin(self.parties, {}, is_drawn=False)
        return self.others[name]

    async def _require_own_consent(self, said: Mapping[str, Any]) -> None:
        site = self._site(said)
        async with self._book(site) as book:
            data_entry.require_own_consent(book, self._whose(said), site.clock_ms)

    def _site(self, said: Mapping[str, Any]) -> Session:
        return self.parties.sites[self._site_name(said)]

    def _whose(self, said: Mapping[str, Any]) -> bytes:
        """Who has signed nothing has a slip that nobody knows."""
        return self.slips.get(str(said["person"]), participant_key.new()).participant

    def _book(self, site: Session) -> AbstractAsyncContextManager[SiteLog]:
        if site.identity in self.import_logs:
            return nullcontext(self.import_logs[site.identity])
        return SiteLog(Path(self.parties.folder.name) / f"{self.trial.hex()}-{site.identity.hex()}.book")

    def _of_age_ms(self, born: str | None) -> int | None:
        if born is None:
            return None
        years, day = _OF_AGE.search(self.rules), date.fromisoformat(born)
        month = datetime(day.year + (int(years[1]) if years else OF_AGE_YEARS), day.month, 1, tzinfo=UTC)
        return int(month.timestamp() * 1000) + (day.day - 1) * DAY_MS  # 29 February may become 1 March


def _is_child(book: SiteLog, participant: bytes) -> bool:
    known = book.people.get(participant)
    return known is not None and known.of_age_ms is not None


def _in_order(version: str) -> list[int]:
    """So that 1.10 follows 1.9."""
    return [int(one) for one in re.findall(r"\d+", version)]


def _tagger(text: str) -> national_identifiers.Tagger:
    """What a file calls somebody's tag, for each trial."""

    async def tag(trial: bytes) -> bytes:
        return _TAG.digest(trial, text.encode())

    return tag


def _number(text: str) -> Any:
    """A value as the file may have written it."""
    try:
        return frozenset({text, float(text)})
    except ValueError:
        return text


def _ms(text: str) -> int:
    moment = datetime.fromisoformat(text)
    return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)
