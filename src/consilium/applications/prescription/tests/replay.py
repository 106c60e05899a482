"""How prescriptions answer cases with known answers (`consilium.testkit.cases`): each party with its own client.

A pharmacy has what it was handed: the slip where it claims it, afterwards the view alone. A line of a large file is a
resource, and says by itself who did what. There, and where files begin with a filling, nobody claims: a pharmacy is
shown the slip each time.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, time as clock
from decimal import Decimal
from typing import Any, ClassVar, Final

from consilium.applications.prescription import client, contract
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.fhir_values import EXCLUDED_TYPES, document_of
from consilium.applications.prescription.model import limits, slip as slips
from consilium.applications.prescription.model.document import Dispense, Prescription
from consilium.applications.prescription.model.rules.form import PLAIN, Rules
from consilium.applications.prescription.model.slip import Slip, View
from consilium.applications.prescription.tests.replay_parties import DOCTOR, PHARMACY, Parties
from consilium.applications.prescription.tests.task_reader import read_task
from consilium.client.operations.network.history import in_parts
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step

WHYS: Final[Mapping[str, tuple[str, ...]]] = {
    "prescription.before_its_time": ("before-its-time",),
    "prescription.cancelled": ("cancelled",),
    "prescription.deleted": ("cancelled",),
    "prescription.given_already": ("repeated",),
    "prescription.more_than_prescribed": ("more-than-prescribed",),
    "prescription.no_refills": ("no-refills-in-schedule-2",),
    "prescription.not_the_holder": ("not-the-holder",),
    "prescription.not_the_prescriber": ("not-the-prescriber",),
    "prescription.on_hold": ("on-hold",),
    "prescription.other_patient": ("other-patient",),
    "prescription.past_its_end": ("past-its-end", "older-than-six-months"),
    "prescription.replaced": ("replaced",),
    "prescription.rest_too_late": ("partial-fill-too-late",),
    "prescription.substitution_forbidden": ("substitution-forbidden",),
    "prescription.too_early": ("too-early",),
    "prescription.too_many_refills": ("too-many-refills",),
    "prescription.too_often": ("transferred-before",),
    "prescription.used_up": ("used-up",),
    "prescription.with_a_pharmacy": ("with-a-pharmacy", "not-the-holder"),
}
"""The words of the files for the reasons of this application. Where another pharmacy is at work on it, this one has no
claim."""
VERDICTS: Final = ("bundle.", "carried.", "prescription.")
"""How the codes begin that say no to a prescription, or to its document. Others say that something broke."""
STATES: Final = {
    "issued": frozenset({"ready"}),
    "claimed": frozenset({"claimed", "ready"}),
}
"""The words of the files for states: one that a pharmacy holds is ready `with` it."""


FOREVER_MS: Final = 2**60
MANY: Final = 100
"""From so many prescriptions on, files say sums."""
_CLINIC: Final = "the clinic that looks in the end"


@dataclass
class _Prescribed:
    """A prescription as its parties have it: the patient the slip, all others what they were handed of it, each with
    what it read itself. `seen` is where the slip stood last: looking begins there."""

    slip: Slip
    prescription: Prescription
    names: frozenset[str]
    clinic: Session
    total: Decimal
    sent_to: str | None
    kept: dict[str, View]
    seen: int = 0

    def shown(self, party: str) -> Slip:
        """The slip, as a pharmacy reads it off the patient's."""
        kept = self.kept.get(party)
        shown = kept if isinstance(kept, Slip) else Slip(self.slip.secret)
        shown.seen = max(shown.seen, self.seen)
        self.kept[party] = shown
        return shown

    def view(self, party: str) -> View:
        """What a party keeps, and what it could have been sent."""
        view = self.kept.setdefault(party, View(self.slip.view.secret))
        view.seen = max(view.seen, self.seen)
        return view

    def keep(self, party: str, found: client.SlipStatus, *, all_of_it: bool = False) -> None:
        """What a party has after it acted."""
        self.seen = max(self.seen, found.slip.seen)
        self.kept[party] = found.slip if all_of_it else found.slip.view


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"prescription", "prescriptions"})
    whys: ClassVar = {code: WHYS.get(code, ()) for code in CATALOGUE if code.startswith(VERDICTS)}

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._parties = Parties(network)

    # --- what files say ---------------------------------------------------------------------------------------------

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        """Documents say when something was written or handed over."""
        said = step.said
        if "resourceType" in said:
            named = said.get("whenHandedOver") if said.get("status") != "cancelled" else None
            named = said.get("authoredOn") if said.get("status") == "active" else named
            return None if named is None else _milliseconds(named)
        days: list[date | None] = []
        for raw in _documents(step):
            kinds = document_of(raw)
            if kinds.of("MedicationDispense"):
                days += [one.day for one in fhir.read_dispensed(raw)]
            elif kinds.of("MedicationRequest") and said.get("op") == "issue":
                days += [_or_none(raw)]
        known = [day for day in days if day is not None]
        return _noon_ms(max(known)) if known else None

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        """A line is answered the same until the prescription ends, unless that has a time between fillings."""
        if "resourceType" not in step.said or step.at_ms is None or _rules(step.case) is not None:
            return None
        ends = step.case.notes.setdefault("ends", {})
        if not ends:
            ends |= _ends(step.case)
        end_ms: int | None = ends.get(_request_of(step.said))
        return FOREVER_MS if end_ms is not None and end_ms <= step.at_ms else end_ms

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        """In a file of lines each prescription stands for itself, with those that take its place."""
        said = step.said
        if "resourceType" not in said:
            return step.case
        first: dict[str, str] = step.case.notes.setdefault("first", {})
        named = _request_of(said)
        if "priorPrescription" in said:
            prior = _id_of(said["priorPrescription"])
            first.setdefault(named, first.get(prior, prior))
        return first.get(named, named)

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        await self._parties.begin(cases[0].about.get("parties", ()))

    async def end(self) -> None:
        await self._parties.end()

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        if "resourceType" in step.said:
            said = _line(step.said)
            if said["op"] == "issue" and self._named(step.case, [f"MedicationRequest|{step.said.get('id')}"]):
                said["op"] = "resume"
            step = replace(step, said=said)
        return await super().act(step)

    async def do_issue(self, step: Step) -> None:
        by = step.said["by"]
        clinic, doctor, rules = self._parties.session(by), await self._parties.doctor(by), _rules(step.case)
        orders = [
            one for raw in _documents(step, "MedicationRequest") for one in fhir.read_orders(raw, rules)
        ]
        for order in orders or [_ANY]:
            prescription = order.prescription
            found = limits.limits_of(
                prescription, rules or limits.rules_of(prescription.country), now_ms=clinic.clock_ms
            )
            before = self._named(step.case, [f"MedicationRequest|{prescription.replaces}"])
            issued = await client.issue(
                clinic, doctor, prescription, found, replaces=None if before is None else before.view(by)
            )
            known = _Prescribed(
                slip=Slip(issued.slip.secret),
                prescription=prescription,
                names=frozenset(order.names),
                clinic=clinic,
                total=found.total,
                sent_to=step.said.get("to"),
                kept={by: issued.slip.view},
            )
            self._all(step.case).append(known)

    async def do_present(self, step: Step) -> None:
        await client.look(self._parties.anybody(), self._meant(step).slip)

    async def do_share(self, step: Step) -> None:
        await self.do_present(step)

    async def do_claim(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        session = self._parties.session(by)
        paper = slips.new() if _is_guessed(step) else Slip(meant.slip.secret, meant.seen)
        shown: Slip | client.Permit = paper
        if meant.sent_to == by:
            shown = await client.allow(session, paper, session.identity, session.clock_ms + DAY_MS)
        meant.keep(by, await client.claim(session, shown))

    async def do_fetch(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        has_slip = not by.startswith((DOCTOR, PHARMACY))
        held = meant.slip if has_slip and not _is_guessed(step) else self._held(meant, step)
        found = await client.show(self._parties.session(by), held)
        if found.text is None:
            raise contract.NOT_THE_HOLDER()

    async def do_report_fill(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        dispenses = [
            one
            for raw in _documents(step, "MedicationDispense")
            for one in fhir.read_dispenses(raw, statuses=fhir.REPORTABLE_STATUSES)
        ]
        session, held = self._parties.session(by), self._held(meant, step)
        meant.keep(by, await client.report(session, held, dispenses))

    async def do_fill(self, step: Step) -> None:
        by = step.said["by"]
        session = self._parties.session(by)
        documents = _documents(step, "MedicationDispense")
        if not self._all(step.case):
            step.case.notes["is_shown"] = True
            for raw in documents:
                await self._issue_named(step, raw)
        given = [one for raw in documents for one in fhir.read_dispensed(raw)]
        by_slip: dict[int, tuple[_Prescribed, list[Dispense]]] = {}
        for one in given:
            meant = self._named(step.case, one.prescriptions) or self._meant(step)
            if one.dispense.amount != 0:
                by_slip.setdefault(id(meant), (meant, []))[1].append(one.dispense)
        for meant, dispenses in by_slip.values() or [(self._meant(step), [])]:
            held = self._held(meant, step)
            filled = await client.fill(session, held, dispenses)
            meant.keep(by, filled, all_of_it=isinstance(held, Slip))

    async def do_release(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        meant.keep(by, await client.release(self._parties.session(by), self._held(meant, step)))

    async def do_transfer(self, step: Step) -> None:
        meant = self._meant(step)
        owners = [name for raw in _documents(step, "Task") for name in read_task(raw).owner]
        to = str(step.said.get("to") or next(iter(owners), "")).rpartition("|")[2]
        session, target = self._parties.session(step.said["by"]), self._parties.session(to)
        moved = await client.transfer(session, self._held(meant, step), target.identity)
        meant.keep(step.said["by"], moved)

    async def do_reverse(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        session, held = self._parties.session(by), self._held(meant, step)
        meant.keep(by, await client.reverse(session, held))

    async def do_hold(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        meant.keep(by, await client.hold(self._parties.session(by), meant.view(by)))

    async def do_resume(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        meant.keep(by, await client.resume(self._parties.session(by), meant.view(by)))

    async def do_cancel(self, step: Step) -> None:
        meant, by = self._meant(step), step.said["by"]
        if by.startswith((DOCTOR, PHARMACY)):
            meant.keep(by, await client.cancel(self._parties.session(by), meant.view(by)))
        else:
            meant.slip.seen = max(meant.slip.seen, meant.seen)
            meant.keep(by, await client.cancel(self._parties.anybody(), meant.slip, as_patient=True))

    # --- what is known afterwards -----------------------------------------------------------------------------------

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """Each prescription by its id and by its medicine; of one alone, or of several, what holds for all."""
        every = self._all(case)
        if not every:
            return {"state": "not issued"}
        facts = await in_parts(every, self._fact)
        known: dict[str, Any] = {**facts[-1], "prescriptions": len(every)}
        for one, fact in zip(every, facts, strict=True):
            known[one.prescription.request] = fact
            known[one.prescription.medicine] = {"ordered": _number(one.total), "given": fact["given"]}
        if len(every) >= MANY:
            known |= _sums(every, facts)
        return known

    async def _fact(self, one: _Prescribed) -> dict[str, Any]:
        found = await client.show(one.clinic, one.view(_CLINIC))
        state, given = found.state.state, found.given
        is_over = state not in STATES
        note = found.note
        booked = () if note is None else [entry for entry in note.entries if entry.act != "reverse"]
        return {
            "state": STATES.get(state, state),
            "given": None if given is None else _number(given),
            "left": 0 if is_over or found.left is None else _number(found.left),
            "with": self._parties.name(found.state.pharmacy),
            "medicines_given": sum(len(entry.dispenses) for entry in booked),
        }

    # --- who has what -----------------------------------------------------------------------------------------------

    def _all(self, case: Case) -> list[_Prescribed]:
        every: list[_Prescribed] = case.notes.setdefault("prescribed", [])
        return every

    def _named(self, case: Case, names: Sequence[str]) -> _Prescribed | None:
        return next((one for one in reversed(self._all(case)) if one.names.intersection(names)), None)

    def _meant(self, step: Step) -> _Prescribed:
        """The prescription that the step's documents name, or else the newest."""
        names: list[str] = []
        for raw in _documents(step):
            document = document_of(raw)
            if document.of("Task"):
                names += read_task(raw).prescriptions
            elif document.of("MedicationDispense"):
                names += [name for one in fhir.read_dispensed(raw) for name in one.prescriptions]
            elif document.of("MedicationRequest"):
                names += [name for one in fhir.read_orders(raw, _rules(step.case)) for name in one.names]
        every = self._all(step.case)
        if not every:
            raise contract.UNKNOWN("nothing was prescribed")
        named = self._named(step.case, names)
        if named is None and names and len(every) > 1:
            raise contract.UNKNOWN(f"{names[0]} was not prescribed")
        return named or every[-1]

    def _held(self, meant: _Prescribed, step: Step) -> View:
        """What a pharmacy has of a prescription."""
        if _is_guessed(step):
            return slips.new().view
        if "resource" in step.said or step.case.notes.get("is_shown"):
            return meant.shown(step.said["by"])
        return meant.view(step.said["by"])

    async def _issue_named(self, step: Step, raw: bytes) -> None:
        """Some files begin when a pharmacy gives something: what it names was prescribed before."""
        doctor = next(
            (name for name in step.case.about.get("parties", ()) if name.startswith(DOCTOR)), DOCTOR
        )
        for order in fhir.read_orders(raw, _rules(step.case)):
            issuing = {"op": "issue", "by": doctor, "resource": _while_active(order)}
            await self.do_issue(replace(step, said=issuing))
            if order.status in fhir.ENDED_STATUSES:
                await self.do_cancel(replace(step, said=issuing | {"op": "cancel"}))


def _while_active(order: fhir.Order) -> bytes:
    """Return the order's document as it was before the order ended."""
    if order.status not in fhir.ENDED_STATUSES:
        return order.prescription.bundle
    request = document_of(order.prescription.bundle)
    found = request.require("MedicationRequest")[0]
    found.value["status"] = "active"
    return request.excerpt(found, request.reached(found, EXCLUDED_TYPES))


def _sums(every: Sequence[_Prescribed], facts: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """How many prescriptions are in each state, and how much was given of each product."""
    states: Counter[str] = Counter()
    given: Counter[str] = Counter()
    for one, fact in zip(every, facts, strict=True):
        is_open = isinstance(fact["state"], frozenset)
        states[("partly filled" if fact["given"] else "ready") if is_open else fact["state"]] += 1
        given[one.prescription.products[0].rpartition("|")[2]] += fact["given"] or 0
    return {"prescriptions": dict(states), "units_given": dict(given)}


# --- documents ------------------------------------------------------------------------------------------------------


def _line(resource: Mapping[str, Any]) -> dict[str, Any]:
    """The step that a resource is."""
    said: dict[str, Any] = {"resource": json.dumps(resource).encode()}
    if resource["resourceType"] == "MedicationRequest":
        verb = {"active": "issue", "on-hold": "hold"}.get(str(resource.get("status")), "cancel")
        return said | {"op": verb, "by": resource["requester"]["identifier"]["value"]}
    if resource["resourceType"] == "MedicationDispense":
        verb = "reverse" if resource.get("status") == "entered-in-error" else "fill"
        return said | {"op": verb, "by": resource["performer"][0]["actor"]["identifier"]["value"]}
    raise NotReplayable(f"a line with a {resource['resourceType']}")


def _request_of(resource: Mapping[str, Any]) -> str:
    """The id of the prescription that a line is about."""
    if resource["resourceType"] == "MedicationRequest":
        return str(resource.get("id"))
    return _id_of(resource["authorizingPrescription"][0])


def _id_of(reference: Mapping[str, Any]) -> str:
    return str(reference["reference"]).rpartition("/")[2]


def _is_guessed(step: Step) -> bool:
    """Whether somebody acts with a secret that is none."""
    return "wrong secret" in str(step.said.get("note", ""))


def _ends(case: Case) -> dict[str, int]:
    """When each prescription of a file of lines is over; those with a time between fillings are left out."""
    found: dict[str, int] = {}
    for line in case.read(case.files[0]).splitlines():
        said = json.loads(line) if line.strip() else {}
        supply = said.get("dispenseRequest", {})
        end = supply.get("validityPeriod", {}).get("end", "")
        if len(end) == len("2026-03-30") and "dispenseInterval" not in supply:
            day = datetime.fromisoformat(end).replace(tzinfo=UTC)
            found[str(said["id"])] = int(day.timestamp() * 1000) + DAY_MS
    return found


def _documents(step: Step, kind: str = "") -> list[bytes]:
    """What a step names: a resource of its own, files, or an entry of the case's Bundle. With `kind`, those alone that
    have such a resource."""
    said, case = step.said, step.case
    if "resource" in said:
        found = [said["resource"]]
    elif "entry" in said:
        entries = json.loads(case.read(said.get("file", case.files[0])))["entry"]
        if not isinstance(said["entry"], int) or not 0 <= said["entry"] < len(entries):
            raise NotReplayable(f"entry {said['entry']!r} is not in {case.files[0]}")
        found = [json.dumps(entries[said["entry"]]["resource"]).encode()]
    else:
        found = [case.read(name) for name in said.get("files", [said["file"]] if "file" in said else [])]
    return [raw for raw in found if not kind or document_of(raw).of(kind)]


def _rules(case: Case) -> Rules | None:
    """Of the country that the case names; None: of the one that the document shows."""
    regime = case.said.get("regime", PLAIN)
    return None if regime == PLAIN else limits.rules_of(regime)


def _or_none(raw: bytes) -> date | None:
    """When it was written, if it can be read: what cannot is refused when it is issued."""
    try:
        return fhir.read_orders(raw)[0].prescription.written
    except Refused:
        return None


def _noon_ms(day: date) -> int:
    """Noon in UTC belongs to the same day nearly everywhere."""
    return int(datetime.combine(day, clock(12), UTC).timestamp() * 1000)


def _milliseconds(text: str) -> int:
    moment = datetime.fromisoformat(text)
    return _noon_ms(moment.date()) if len(text) == len("2026-03-02") else int(moment.timestamp() * 1000)


def _number(amount: Decimal | Any) -> int | float:
    """As files write it."""
    return int(amount) if amount == int(amount) else float(amount)


_ANY: Final = fhir.Order(
    Prescription(
        bundle=b"{}",
        request="any",
        patient=(),
        medicine="any",
        products=(),
        amount=None,
        unit="",
        written=date(1970, 1, 1),
        last_day=date(9999, 12, 31),
    ),
    "active",
    (),
)
"""For who prescribes without a document: it is refused for another reason."""
