"""A counter: where somebody acts on slips, with what the commands need around each act.

An act that was signed and never answered is brought to its end first, and the new one left: who types a filling again
because the line was dead gives it once.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer

from consilium.appkit import Answer, Desk, Node, Report, Signer, anybody, began_s, folder_of, option, options
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import Found, Unfinished
from consilium.applications.prescription.errors import GIVEN_MEANWHILE
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.operations.queries import known, read_note
from consilium.applications.prescription.operations.submission import Interrupted, Keep, redeliver
from consilium.applications.prescription.workflows import status_text
from consilium.applications.prescription.workflows.slip_store import SlipFolder
from consilium.applications.prescription.workflows.status_text import Seen
from consilium.client import Outbox, RefusedByLedger, Session, Wallet
from consilium.ledger.api import Refused

FOLDER: Final = "slips"
ELSEWHERE: Final = frozenset({contract.NOT_THE_HOLDER.code, contract.WITH_A_PHARMACY.code})
"""Refusals after which a clerk asks who has the prescription."""
MOMENT_MS: Final = 60_000
"""Within which a second filling may be the first one, pressed twice."""
WHO: Final = {
    "client": "this program refuses, and sent nothing",
    "ledger": "the ledger refuses",
    "reader": "this program refuses, by what the doctor signed",
}

Slips = Annotated[
    Path | None,
    option("--slips DIR", "Where slips are kept.", show_default="`slips` in the node's folder, else here"),
]


# --- who signs, and which slip --------------------------------------------------------------------------------------


def desk(
    node: Node,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """An institution: a patient's own wallet would tie the slip to the patient for whoever reads the chain."""
    signer = anybody(node, wallet_file, speaks_for, passphrase_file)
    if signer.wallet.role == "patient":
        raise Refused(
            "cli.bad_value",
            f"{wallet_file}: an institution hands it in, so that the chain does not say whose the slip is",
        )
    return signer


def onlooker(node: Node) -> Signer:
    """The institution of the node's folder, which is given what was sealed for it. Else nobody: then the slip itself
    speaks."""
    try:
        return Signer(node.institution())
    except Refused as refusal:
        if refusal.code != "cli.bad_value":
            raise
        return Signer(Wallet.create("onlooker"))


async def in_turn(session: Session, slip: View, perform: Callable[[Found], Awaitable[Found]]) -> Found:
    """Act on a slip as it is. Where somebody else did so in the same moment, look again, and act on what is so then:
    the ledger says whether anything is left to do."""
    found = await client.look(session, slip)
    try:
        return await perform(found)
    except RefusedByLedger as refusal:
        if refusal.code != contract.UNKNOWN.code:
            raise
    return await perform(await client.look(session, slip))


SlipOption = Annotated[
    str | None,
    option(
        "--slip CODE|FILE",
        "The slip: its code, its link, a file with either, or the first letters of one that is kept.",
        show_default="you are asked: scan it, or type it",
    ),
]


def asked_slip(slip: SlipOption = None) -> str:
    """What says which slip is meant."""
    return slip if slip is not None else str(typer.prompt("The slip's code", err=True))


# --- acting ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Counter:
    """See the module."""

    session: Session
    folder: SlipFolder
    report: Report

    async def give(self, typed: str, perform: Callable[[Found, Keep], Awaitable[Found]]) -> Answer:
        """As `act`, for what must not happen twice where somebody presses twice. Raises Refused
        `prescription.given_meanwhile`."""
        known = self.folder.known(self.folder.find(typed), began_s())

        async def once(found: Found, keep: Keep) -> Found:
            state, time_ms = found.state, await self.session.tip_ms()
            gave_last = state.last is not None and state.last.pharmacy == self.session.identity
            is_newest = gave_last and state.reported is None and time_ms < state.acted_ms + MOMENT_MS
            if is_newest and found.number > known:
                seen = await self.seen(found)
                self.folder.keep(found.slip, seen)  # who types it again has been told
                raise GIVEN_MEANWHILE(status_text.became(seen))
            return await perform(found, keep)

        return await self.act(typed, once)

    async def act(self, typed: str, perform: Callable[[Found, Keep], Awaitable[Found]]) -> Answer:
        """Do something with a slip, keep what is known of it from then on, and say what is so."""
        slip = self.folder.find(typed)
        with naming_who(self.report):
            done = await self.resume(slip)
            if done is None:
                done = await self._performed(slip, perform)
            else:
                self.report.note(
                    "The last act on this slip had not been answered. It took effect; nothing else was done."
                )
        return await self.answer(done)

    async def issue(self, make: Callable[[Keep], Awaitable[Found]]) -> Found:
        """Make a slip. One of which nobody was told is found by its name here."""
        try:
            return await make(self.folder)
        except Interrupted as interrupted:
            called = self.folder.keep(interrupted.unfinished.slip())
            self.report.note(
                "Nobody knows yet whether the ledger took it. Do not prescribe it again: "
                f"`consilium prescription show --slip {called}` finds out, and shows the slip."
            )
            raise

    async def show(self, typed: str, *, whole: bool) -> tuple[Found, Answer]:
        """What a slip says, and where it stands. With `whole` the slip itself is kept, and not only the view of it."""
        slip = self.folder.find(typed)
        finished = await self.resume(slip)
        found = finished or await self.opened(await client.look(self.session, slip))
        answer = await self.answer(found, whole=whole)
        if finished is not None and type(finished.slip) is not type(slip):
            code = finished.slip.code  # it was issued, and nobody was told
            answer = Answer({**answer.value, "code": code}, f"{answer.shown}\nSlip: {code}")
        return found, answer

    async def answer(self, found: Found, *, whole: bool = False) -> Answer:
        """What is so with a slip from now on, which is kept."""
        seen = await self.seen(found)
        return Answer(value(self.folder.keep(found.slip, seen, whole=whole), seen), status_text.told(seen))

    async def seen(self, found: Found) -> Seen:
        """What was found, as lists have it."""
        found = await self.opened(found)
        time_ms, before = await self.session.tip_ms(), self.folder.seen(found.slip)
        return status_text.seen(found, time_ms, before, await self._reported(found))

    async def _reported(self, found: Found) -> Decimal:
        """How much its pharmacy says that it is giving; nothing where that cannot be had."""
        if found.text is None or found.state.reported is None:
            return Decimal(0)
        try:
            note = await read_note(self.session, found, contract.REPORT_LETTER, ())
        except Refused as refusal:
            self.report.note(f"What is being given cannot be read: {refusal.words}")
            return Decimal(0)
        return note.entries[-1].amount if note.entries else Decimal(0)

    async def opened(self, found: Found) -> Found:
        """The same with its sealed text. Where that cannot be had, or is unsound, what the ledger says still holds."""
        if found.text is not None:
            return found
        try:
            return await client.show(self.session, found)
        except Refused as refusal:
            self.report.note(f"What it says cannot be read: {refusal.words}")
            return found

    async def _performed(self, slip: View, perform: Callable[[Found, Keep], Awaitable[Found]]) -> Found:
        try:
            return await in_turn(self.session, slip, lambda found: perform(found, self.folder))
        except Interrupted:
            self.report.note(
                "Nobody knows yet whether the ledger took it. Type the same again: it is done once."
            )
            raise
        except Refused as refusal:
            if refusal.code in ELSEWHERE:
                found = await client.look(self.session, slip)
                if found.state.pharmacy is not None:
                    refusal.detail = f"{refusal.words} {found.state.pharmacy.hex()} has it."
            raise

    async def resume(self, slip: View) -> Found | None:
        """Resume the slip's outbox entry. Return None if there is no entry, or if its transaction had no effect."""
        outbox, unfinished = Outbox[Unfinished](self.session, self.folder), self.folder.unfinished(slip)
        if unfinished is None or await outbox.resume(unfinished) is None:
            return None
        slip = unfinished.slip()  # The entry may hold the whole slip, even if the caller has only its view.
        await redeliver(self.session, slip, unfinished)
        found = await self.opened(await client.look(self.session, slip))
        await outbox.complete()
        return found


def counter(session: Session, chosen: Node, report: Report, folder: Path | None) -> Counter:
    """The counter of a command, with the folder that `--slips` names, else the usual one."""
    return Counter(session, SlipFolder(folder or (folder_of(chosen) or Path()) / FOLDER), report)


async def at_desk(desk: Desk, task: contract.Task) -> Counter:
    """The counter of somebody at the institution's portal. Raises Refused `prescription.not_accredited` unless an
    issuer says that this person may do the task."""
    time_ms = await desk.session.tip_ms()
    if not await known(desk.session, {}).judge(lambda state: contract.may(state, desk.person, task, time_ms)):
        raise contract.NOT_ACCREDITED(f"{desk.person.hex()} to {task}")
    return Counter(desk.session, SlipFolder(desk.folder / FOLDER), Report(as_json=True))


def value(called: str, seen: Seen) -> dict[str, Any]:
    """A slip for programs, by the name under which it is kept."""
    return {"slip": called, **msgspec.to_builtins(seen), "says": status_text.became(seen)}


@contextmanager
def naming_who(report: Report, done: Answer | None = None) -> Iterator[None]:
    """Where somebody says no, say who: this program, by itself or by what others sealed, or the ledger. What is `done`
    by then is told with it."""
    try:
        yield
    except Refused as refusal:
        if not refusal.code.startswith("prescription."):
            raise
        who = client.refused_by(refusal)
        if done is None:
            report.stands({"refused_by": who})
        else:
            shown = done.shown
            report.stands({**done.value, "refused_by": who}, lambda console: console.print(shown))
        said = refusal.words
        told = said if said.startswith("the ledger refused") else f"{WHO[who]}: {said}"
        raise Refused(refusal.code, told, refusal.entry) from None
