"""How questions answer cases with known answers (`consilium.testkit.cases`).

Members of a cohort become patients of an institution, who permit research, and withdraw it where the file says so. The
institution then answers on the ledger, where researchers spend a table's budget too. Extracts are looked at as they
are, and what noise costs is calculated.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, ClassVar, Final

from consilium.appkit import plugins
from consilium.applications.questions import client
from consilium.applications.questions.client import queries
from consilium.applications.questions.contract import BUDGET_MAX
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.formats import engine
from consilium.applications.questions.formats.counting_process import Alike
from consilium.applications.questions.model import privacy_budget, rows
from consilium.applications.questions.model.design import PATIENT, Column, Design, design_of, word
from consilium.applications.questions.tests.epsilon import epsilon_of_laplace, epsilon_of_rho
from consilium.client.crypto.sharing import make_compartment
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.session import Session, new_id
from consilium.client.transactions.atomic import as_one
from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import committed
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import CLASSES, GENERAL
from consilium.contracts.records.records import NewCompartment, OpenCompartments
from consilium.contracts.registry import operation
from consilium.runtime.encodings import as_utf8
from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step, admit

OURS: Final = frozenset({"cell", "dp", "kanon", "kdef", "zcdp"})
"""Rules by which a file shows that it has something for questions, where it names no application."""
NOT_OURS: Final = "{}: neither a cohort with questions, nor an extract, nor a budget"
AT_ONCE: Final = 32
"""So many members act at the same time."""
ENROLLED_TOGETHER: Final = 100
YEARS: Final = re.compile(r"P(?:(\d+)Y)?.*")
ENDS: Final = {"from": 0, "min": 0, "below": 0, "to": 1, "max": 1}
"""How a question says the end of a span, and what is added to make it the first number outside."""
DELTAS: Final = re.compile(r"epsilon_spent_at_delta_1e_(\d+)")
PROMISE: Final = re.compile(r"deliver_if_k_must_be_(\d+)")
PLACES: Final = 3


class Replay(Adapter):
    """See the module."""

    application_names = frozenset({"data", "questions", "research"})
    whys: ClassVar = {one.code: () for one in plugins.refusals("questions")}

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._researchers: dict[str, Session] = {}
        self._asking = asyncio.Lock()
        """Cases share researchers, whose documents are numbered one after the other."""

    # --- what files say -----------------------------------------------------------------------------------------------

    @classmethod
    def takes(cls, about: Mapping[str, Any]) -> bool:
        """By its name; else by the rules that the cases go by."""
        return super().takes(about) or (
            "application" not in about and not OURS.isdisjoint(about.get("rules", ()))
        )

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Who spends something of a budget; all else is one question. Raises NotReplayable where a case is another
        application's."""
        kind = _kind(case)
        if kind is None:
            raise NotReplayable(NOT_OURS.format(", ".join(case.files)))
        if kind == "budget":
            return [{"does": "spend", **one} for one in _document(case, "budget_micro_rho")["questions"]]
        return [{"does": kind}]

    # --- the acts -----------------------------------------------------------------------------------------------------

    async def begin(self, cases: Sequence[Case]) -> None:
        """Whoever is in a cohort has an account, and permitted research."""
        for case in cases:
            if _kind(case) == "cohort":
                case.notes["cohort"] = await _Cohort.of(self.network, _lines(case))
            elif _kind(case) == "budget":
                case.notes["table"] = await self._budget(_document(case, "budget_micro_rho"))

    async def _budget(self, said: Mapping[str, Any]) -> bytes:
        """A table with noise, of nobody in particular."""
        hospital, name = self.network.session(0), f"{said.get('dataset', 'budget')} {new_id().hex()}"
        listed = await client.publish(hospital, json.dumps({"title": name, "columns": {"sex": {}}}).encode())
        with TemporaryDirectory() as folder:
            opened = await client.open(
                hospital,
                name,
                listed,
                await hospital.tip_ms() + 366 * DAY_MS,
                [],
                AnswerStore(Path(folder)),
                budget=_whole(said["budget_micro_rho"]),
            )
        return opened.id

    async def do_spend(self, step: Step) -> None:
        """A researcher asks something, for so much."""
        asked = json.dumps([{"count": {}}]).encode()
        async with self._asking:
            who = await self._researcher(str(step.said.get("who", "")))
            await client.ask(who, [step.case.notes["table"]], asked, _whole(step.said["cost_micro_rho"]))

    async def do_cohort(self, step: Step) -> None:
        """All questions, in their order."""
        cohort: _Cohort = step.case.notes["cohort"]
        said = _document(step.case, "questions")
        asked = _asked(said, cohort.columns)
        step.case.notes["known"] = {
            "members": len(cohort.rows),
            "withdrawn": cohort.withdrawn,
            "answers": await self._answers(cohort, asked, said["questions"]),
        }

    async def _answers(
        self, cohort: _Cohort, asked: Mapping[str, Any], questions: Sequence[Mapping[str, Any]]
    ) -> dict[str, str]:
        """As the researcher reads them; why one is withheld, as the institution does."""
        async with self._asking:
            hospital, who = self.network.session(0), await self._researcher("cohort")
            listed = await client.publish(who, json.dumps(asked).encode())
        members = [rows.row(design_of(asked), patient, said) for patient, said in cohort.rows]
        with TemporaryDirectory() as folder:
            shelf, until_ms = AnswerStore(Path(folder)), await hospital.tip_ms() + 366 * DAY_MS
            name = f"cohort {new_id().hex()}"
            table = await client.open(hospital, name, listed, until_ms, members, shelf, leave_out=True)
            inquiry = await client.ask(who, [table.id])
            counting = await client.commit(hospital, inquiry, members, shelf)
            await client.reveal(hospital, inquiry, shelf)
        found = await queries.inquiry(who, inquiry)
        withheld = dict(counting.withheld if counting else ())
        answers = {}
        for number, (question, told) in enumerate(zip(questions, found.told, strict=True), 1):
            (bar,) = told.bars
            cell = withheld.get(number)
            why = cell.why.replace("a small group", f"a group of {cell.about}") if cell else ""
            answer = str(bar.count) if bar.of else f"refused: {why}"
            answers[str(question.get("n", number))] = answer
        return answers

    async def do_extract(self, step: Step) -> None:
        """How alike persons are, by all columns but the last, which is what nobody is to learn of them."""
        names, lines = rows.table(step.case.read(step.case.files[0]))
        columns = tuple(Column(one, "word") for one in names)
        alike = tuple(place for place, one in enumerate(names[:-1]) if one not in ("id", PATIENT))
        design = Design("", columns, k=2, alike=alike or (0,))
        values = [[word(line[place]) for _, line in lines] for place in range(len(names))]
        step.case.notes["known"] = _Promised(await engine.alike(design, values))

    async def do_costs(self, step: Step) -> None:
        """What answers with noise cost together."""
        found = {}
        for number, one in enumerate(_document(step.case, "cases")["cases"], 1):
            kind = str(one["noise"]).casefold()
            if not kind.startswith(("gaussian", "laplace")):
                raise NotReplayable(f"nobody knows the noise {one['noise']}")
            cost = privacy_budget.epsilon_of_gaussian if kind.startswith("gaussian") else epsilon_of_laplace
            epsilon = await asyncio.to_thread(
                cost, float(one["size"]), int(one["answers"]), float(one["delta"])
            )
            found[str(one.get("n", number))] = round(epsilon, PLACES)
        step.case.notes["known"] = {"epsilon": found}

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        """What was answered; of a budget, what is left."""
        if "table" in case.notes:
            table = await queries.table(self.network.session(0), case.notes["table"])
            return _Spent(table.about.budget, table.about.left)
        known: Mapping[str, Any] = case.notes.get("known", {})
        return known

    async def _researcher(self, name: str) -> Session:
        """Each at an institution of their own. All talk to the hospital's node: another may not know yet what the
        hospital has just done."""
        if name not in self._researchers:
            place = len(self._researchers) + 1
            if place < len(self.network.clients):
                wallet = self.network.institution(place)
            else:
                wallet = Wallet.create(name, "institution")
                await admit(self.network, wallet)
            self._researchers[name] = self.network.session(0, wallet)
        return self._researchers[name]


class _Cohort:
    """Members as patients on the ledger, with what the file says of each."""

    def __init__(
        self, columns: Mapping[str, Any], rows: Sequence[tuple[bytes, Mapping[str, Any]]], out: int
    ) -> None:
        self.columns, self.rows, self.withdrawn = columns, rows, out

    @classmethod
    async def of(cls, network: Network, members: Sequence[Mapping[str, Any]]) -> _Cohort:
        """Enrol them all, let them permit research, and let whoever has withdrawn take that back."""
        custodians = [network.session(place).identity for place in range(len(network.clients))]
        hospital, places = network.session(0), asyncio.Semaphore(AT_ONCE)
        wallets = [Wallet.create("member", "patient") for _ in members]
        for start in range(0, len(wallets), ENROLLED_TOGETHER):
            part = wallets[start : start + ENROLLED_TOGETHER]
            await hospital.submit([records.enrolment(hospital, "patient", one) for one in part])

        async def permit(wallet: Wallet, is_out: bool) -> None:
            async with places:
                await _permit(network.session(0, wallet), hospital.identity, custodians, is_out=is_out)

        are_out = [one.get("withdrawn") is True for one in members]
        await asyncio.gather(*map(permit, wallets, are_out, strict=True))
        said = [_member(one) for one in members]
        whose = [one.identity for one in wallets]
        return cls(_columns(said), list(zip(whose, said, strict=True)), sum(are_out))


async def _permit(patient: Session, hospital: bytes, custodians: Sequence[bytes], *, is_out: bool) -> None:
    """Open an account's compartments, and let the hospital use the general one for research. Nothing is ever sealed to
    them here, so nobody needs a share of their keys."""
    made = []
    for identifier, code in sorted((new_id(), code) for code in CLASSES):
        held = [hospital] if code == GENERAL else list(custodians)
        secret = make_compartment(min(2, len(held)), len(held))
        blinded = committed(patient.chain_id, patient.wallet, identifier, code)
        made.append(NewCompartment(identifier, code == GENERAL, blinded, list(secret.commitments), held))
    general = next(one.compartment for one in made if one.general)
    opened = operation("records.open_compartments", OpenCompartments(patient.identity, made))
    _, (permitted, _) = await as_one(
        patient,
        lambda part: part.submit([opened]),
        lambda part: consent.grant(
            part, hospital, [client.RESEARCH], not_after_ms=consent.FOREVER, compartments=[general]
        ),
    )
    if is_out:
        await consent.revoke(patient, permitted)


# --- what files have --------------------------------------------------------------------------------------------------


def _kind(case: Case) -> str | None:
    """What a case is about, by the members of its files."""
    if len(case.files) == 1 and case.files[0].endswith(".csv"):
        head = as_utf8(case.read(case.files[0])).partition(b"\n")[0]
        return None if b"shorthand" in head or b"parent" in head else "extract"
    if _document(case, "budget_micro_rho").get("questions"):
        return "budget"
    if any("noise" in one for one in _objects(_document(case, "cases").get("cases"))):
        return "costs"
    has_members = any(file.endswith((".jsonl", ".ndjson")) for file in case.files)
    return "cohort" if has_members and _document(case, "questions") else None


def _document(case: Case, member: str) -> Mapping[str, Any]:
    """The case's file with this member; an empty one where none has it."""
    read: dict[str, Any] = case.notes.setdefault("documents", {})
    for file in case.files:
        if file.endswith(".json") and file not in read:
            try:
                read[file] = json.loads(as_utf8(case.read(file)))
            except ValueError, RecursionError:
                read[file] = None
    return next((one for one in read.values() if isinstance(one, dict) and member in one), {})


def _lines(case: Case) -> list[Mapping[str, Any]]:
    name = next(file for file in case.files if file.endswith((".jsonl", ".ndjson")))
    return _objects([json.loads(line) for line in as_utf8(case.read(name)).splitlines() if line.strip()])


def _objects(said: object) -> list[Mapping[str, Any]]:
    return [one for one in said if isinstance(one, dict)] if isinstance(said, list) else []


def _member(said: Mapping[str, Any]) -> dict[str, Any]:
    """What a phenopacket has of somebody, and what stands beside it."""
    subject = said.get("subject", {})
    years = YEARS.fullmatch(subject.get("timeAtLastEncounter", {}).get("age", {}).get("iso8601duration", ""))
    terms = [one.get("term", {}) for one in _objects(said.get("diseases"))]
    beside = {
        name: value
        for name, value in said.items()
        if isinstance(value, str | int) and name not in ("id", "withdrawn")
    }
    return {
        **beside,
        "sex": subject.get("sex"),
        "age": int(years[1] or 0) if years else None,
        "disease": [text for one in terms for text in (one.get("label"), one.get("id")) if text],
    }


def _columns(members: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Of the kind that their values are."""
    columns: dict[str, Any] = {}
    for name in dict.fromkeys(name for one in members for name in one):
        values = [one[name] for one in members if one.get(name) is not None]
        if any(isinstance(one, list) for one in values):
            columns[name] = {"several": True}
        elif values and all(isinstance(one, int) for one in values):
            columns[name] = {"from": min(0, *values), "to": max(120, *values)}
        else:
            columns[name] = {}
    return columns


def _asked(said: Mapping[str, Any], columns: Mapping[str, Any]) -> dict[str, Any]:
    """Questions as the file has them: `age_from` is an end of a span, all else what somebody has."""
    questions = []
    for one in _objects(said["questions"]):
        group: dict[str, Any] = {}
        for name, value in one.items():
            column, _, end = name.rpartition("_")
            if column in columns and end in ENDS:
                side = "from" if end in ("from", "min") else "below"
                group.setdefault(column, {})[side] = value + ENDS[end]
            elif name != "n":
                group[name] = value
        questions.append({"count": group})
    smallest = next((value for name, value in said.items() if name.startswith("smallest")), None)
    return {"columns": columns, "questions": questions, **({"smallest": smallest} if smallest else {})}


def _whole(said: object) -> int:
    if not isinstance(said, int) or not 0 <= said <= BUDGET_MAX:
        raise NotReplayable(f"{said!r} is no cost in micro-rho")
    return said


class _Answers(Mapping[str, Any]):
    """Answers that follow from how they are asked for, beside those that are `plain`."""

    def __init__(self, plain: Mapping[str, Any]) -> None:
        self._plain = plain

    def __getitem__(self, name: str) -> Any:
        return self._plain[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._plain)

    def __len__(self) -> int:
        return len(self._plain)


class _Promised(_Answers):
    """What an extract has, and whether it can be delivered where so many must be alike."""

    def __init__(self, found: Alike) -> None:
        self._k = found.k
        super().__init__(
            {
                "rows": found.rows,
                "k": found.k,
                "l": found.l,
                "groups": found.groups,
                "single_persons": found.single,
                "deliver": "yes" if found.k > 1 else "no",
            }
        )

    def __getitem__(self, name: str) -> Any:
        asked = PROMISE.fullmatch(name)
        return super().__getitem__(name) if asked is None else "yes" if self._k >= int(asked[1]) else "no"


class _Spent(_Answers):
    """What is left of a budget, and what was spent, as epsilon at the delta that is asked for."""

    def __init__(self, budget: int, left: int) -> None:
        self._rho = (budget - left) / privacy_budget.MICRO
        super().__init__({"left_micro_rho": left})

    def __getitem__(self, name: str) -> Any:
        asked = DELTAS.fullmatch(name)
        if asked is None:
            return super().__getitem__(name)
        return round(epsilon_of_rho(self._rho, 10.0 ** -int(asked[1])), PLACES)
