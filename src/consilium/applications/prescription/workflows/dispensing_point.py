"""The context in which commands and portal actions operate on slips: local storage, retries and error reporting.

If an earlier operation on a slip is unconfirmed, it is resumed and the new one is skipped. A fill that is repeated
after a connection failure is therefore recorded only once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer

from consilium.appkit import (
    Answer,
    Desk,
    Node,
    Report,
    Signer,
    StoreLocation,
    anybody,
    began_s,
    filing,
    option,
    options,
)
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus, Unfinished, suspensions
from consilium.applications.prescription.client.delivery import APPLICATION
from consilium.applications.prescription.client.queries import cached_state, read_note
from consilium.applications.prescription.client.submission import Interrupted, Keep, redeliver
from consilium.applications.prescription.errors import GIVEN_MEANWHILE
from consilium.applications.prescription.formats.slip_files import FOLDER, SavedSlip
from consilium.applications.prescription.model.amounts import format_quantity
from consilium.applications.prescription.model.document import Entry, account_of
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows import (
    chart_entries,
    delivery,
    dispense_entries,
    status_text,
)
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.client import IDENTITY_SYSTEM, Outbox, RefusedByLedger, Session, Wallet, is_erased
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

CANCELLED_DETAIL: Final = "its doctor has stopped it, unless the patient or a pharmacy cancelled it"
"""The ledger does not record who cancelled a prescription."""
HELD_ELSEWHERE_CODES: Final = frozenset({contract.NOT_THE_HOLDER.code, contract.WITH_A_PHARMACY.code})
"""The errors to which the holding pharmacy's name is added."""
REPEAT_WINDOW_MS: Final = 60_000
"""The window in which a second fill may be an accidental repeat of the first."""
REPEAT_WARNING_MS: Final = DAY_MS
"""The window in which a pharmacy's second dispensing is recorded with a warning."""
WHO: Final = {
    "client": "rejected by this client before anything was sent",
    "ledger": "rejected by the ledger",
    "reader": "rejected by this client after checking the signed prescription",
}

Slips = Annotated[
    Path | None,
    option(
        "--slips DIR",
        "Save slips as files in this folder.",
        show_default="the institution's database, or without a node's folder, `slips`",
    ),
]


# --- choosing the signer and the slip ---------------------------------------------------------------------------------


def desk(
    node: Node,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Signer:
    """Return the signer, rejecting a patient's wallet because it would link the slip to the patient on the chain."""
    signer = anybody(node, wallet_file, speaks_for, passphrase_file)
    if signer.wallet.role == "patient":
        raise Refused(
            "cli.bad_value",
            f"{wallet_file}: use an institution's wallet, so that the chain does not link the slip to the "
            "patient",
        )
    return signer


def onlooker(node: Node) -> Signer:
    """Return the signer for a read-only command.

    This is the node's institution if there is one. Otherwise it is a throwaway wallet, and the slip's key gives access.
    """
    try:
        return Signer(node.institution())
    except Refused as refusal:
        if refusal.code != "cli.bad_value":
            raise
        return Signer(Wallet.create("onlooker"))


async def with_current_state(
    session: Session, slip: View, perform: Callable[[SlipStatus], Awaitable[SlipStatus]]
) -> SlipStatus:
    """Run `perform` on the slip's current state, and retry once if a concurrent operation has changed it."""
    status = await client.look(session, slip)
    try:
        return await perform(status)
    except RefusedByLedger as refusal:
        if refusal.code != contract.UNKNOWN.code:
            raise
    return await perform(await client.look(session, slip))


SlipOption = Annotated[
    str | None,
    option(
        "--slip CODE|FILE",
        "The slip's code or link, a file that contains either, or the first characters of a saved slip.",
        show_default="prompted for: scan or type it",
    ),
]


def prompt_for_slip(slip: SlipOption = None) -> str:
    """Return the `--slip` value, prompting for it if it is missing."""
    return slip if slip is not None else str(typer.prompt("The slip's code", err=True))


# --- operations -------------------------------------------------------------------------------------------------------


def require_not_withdrawn(status: SlipStatus) -> None:
    """Raise the ledger's refusal if a prescription is cancelled, replaced or on hold."""
    if status.state.state == "cancelled":
        raise contract.CANCELLED(CANCELLED_DETAIL)
    if status.state.state == "replaced":
        raise contract.REPLACED()
    if status.state.stopped:
        raise contract.ON_HOLD()


def _repeat_warning(status: SlipStatus) -> str:
    """Return a warning if the latest dispensing follows a recent one by the same pharmacy, or else an empty string."""
    dispensings: list[Entry] = []
    for entry in status.note.entries if status.note else ():
        dispensings = dispensings[:-1] if entry.act == "reverse" else [*dispensings, entry]
    if status.text is None or len(dispensings) < 2:
        return ""
    previous, latest = dispensings[-2:]
    if previous.pharmacy != latest.pharmacy or latest.time_ms >= previous.time_ms + REPEAT_WARNING_MS:
        return ""
    previous_amount = f"{format_quantity(previous.amount)} {status.text.limits.unit}".rstrip()
    return (
        f"This was recorded as a further dispensing. This pharmacy had already dispensed {previous_amount} "
        "within the last 24 hours. If you repeated the command by mistake, run `consilium prescription reverse`."
    )


@dataclass(frozen=True, slots=True)
class DispensingPoint:
    """A session, the saved slips and an output channel for operating on prescriptions.

    With `files_in_chart`, `act` files the dispensing that it records in the patient's chart.
    """

    session: Session
    slips: SlipStore
    report: Report
    files_in_chart: bool = False

    @classmethod
    def at(cls, desk: Desk) -> DispensingPoint:
        """Create a `DispensingPoint` for a request to the gateway, without checking that the user is accredited."""
        slip_store = SlipStore(desk.database or StoreLocation(desk.folder / FOLDER))
        return cls(desk.session, slip_store, Report(as_json=True))

    async def dispense(
        self, slip_reference: str, perform: Callable[[SlipStatus, Keep], Awaitable[SlipStatus]]
    ) -> Answer:
        """Run a dispensing operation and save the prescription's new state, but reject what looks like an accidental
        repeat of the last fill.

        Raises Refused `prescription.given_meanwhile`.
        """
        known_version = await self.slips.operation_count_at(await self.slips.find(slip_reference), began_s())

        async def perform_unless_repeat(status: SlipStatus, outbox_store: Keep) -> SlipStatus:
            state, time_ms = status.state, await self.session.tip_ms()
            is_last_dispenser = state.last is not None and state.last.pharmacy == self.session.identity
            was_just_filled = (
                is_last_dispenser and state.reported is None and time_ms < state.acted_ms + REPEAT_WINDOW_MS
            )
            if was_just_filled and status.number > known_version:
                _, summary = await self.save(
                    status
                )  # the user has now been warned, so a repeat is deliberate
                require_not_withdrawn(status)
                raise GIVEN_MEANWHILE(status_text.short_status(summary))
            new_status = await perform(status, outbox_store)
            if warning := _repeat_warning(new_status):
                self.report.note(warning)
            return new_status

        return await self.act(slip_reference, perform_unless_repeat)

    async def act(
        self, slip_reference: str, perform: Callable[[SlipStatus, Keep], Awaitable[SlipStatus]]
    ) -> Answer:
        """Run an operation on a slip, save its new state and describe it."""
        slip = await self.slips.find(slip_reference)
        with with_error_origin(self.report):
            status = await self.resume(slip)
            if status is None:
                status = await self._perform(slip, perform)
            else:
                self.report.note(
                    "The previous operation on this slip was unconfirmed but did take effect. Nothing new "
                    "was submitted."
                )
        if self.files_in_chart:
            status = await self.with_text(status)
            entries = status.note.entries[-1:] if status.note else ()
            await self.file_dispenses(
                status, [dispense.id for entry in entries for dispense in entry.dispenses]
            )
        return await self.answer(status)

    async def issue(
        self, submit: Callable[[Keep], Awaitable[SlipStatus]], account: bytes | None = None
    ) -> SlipStatus:
        """Issue a prescription for the patient with this account, and deliver it to them. If the outcome is unknown,
        save the slip and tell the user how to check it.
        """
        try:
            status = await submit(self.slips.for_patient(account))
        except Interrupted as interrupted:
            local_name = await self.slips.save_summary(interrupted.unfinished.slip())
            self.report.note(
                "It is not yet known whether the transaction committed. Do not prescribe it again: "
                f"`consilium prescription show --slip {local_name}` checks and shows the slip."
            )
            raise
        if (store := self.slips.database_store) is not None:
            await delivery.deliver(store, self.session.identity, status)
        await self.slips.wait_until_backed_up()  # Only the slip can tell what was prescribed, and for whom.
        return status

    async def show(self, slip_reference: str, *, save_full_slip: bool) -> tuple[SlipStatus, Answer]:
        """Return a slip's content and status. With `save_full_slip`, save the full slip and not only its view."""
        slip = await self.slips.find(slip_reference)
        resumed_status = await self.resume(slip)
        status = resumed_status or await self.with_text(await client.look(self.session, slip))
        await suspensions.warn(self.session, status)
        answer = await self.answer(status, save_full_slip=save_full_slip)
        if resumed_status is not None and type(resumed_status.slip) is not type(slip):
            code = resumed_status.slip.code  # it was issued, but its code was never shown
            answer = Answer({**answer.value, "code": code}, f"{answer.shown}\nSlip: {code}")
        return status, answer

    async def answer(self, status: SlipStatus, *, save_full_slip: bool = False) -> Answer:
        """Save a slip's current state and describe it."""
        local_name, summary = await self.save(status, save_full_slip=save_full_slip)
        summary = await self.with_refill_warnings(status.slip, summary)
        return Answer(summary_json(local_name, summary), status_text.describe_status(summary))

    async def with_refill_warnings(self, slip: View, summary: Seen) -> Seen:
        """Add a note for each of the patient's other saved slips whose last fill is not yet due for a refill."""
        try:
            warnings = await self.slips.early_refills(slip, summary)
        except Refused as refusal:  # The operation has committed, so another slip's file must not fail it.
            warnings = (f"The other saved slips were not checked for an early refill: {refusal.words}",)
        return msgspec.structs.replace(summary, notes=(*summary.notes, *warnings))

    async def save(
        self, status: SlipStatus, *, save_full_slip: bool = False, account: bytes | None = None
    ) -> tuple[str, Seen]:
        """Save a slip's current state, and return its local name and its summary for lists.

        This also completes an interrupted delivery, ends the patient's order, and files a cancellation or a reversal
        in the chart. `account` is the patient whom the caller has identified. It applies if the prescription names
        none.
        """
        status = await self.with_text(status)
        time_ms, previous_summary = await self.session.tip_ms(), await self.slips.last_summary(status.slip)
        summary = status_text.summarise(
            status, time_ms, previous_summary, await self._reported_quantity(status)
        )
        owner = self._owner(status, account)
        if owner is not None and await is_erased(self.session, owner):
            return await self.slips.discard(status.slip), summary
        # The chart comes first, because nothing examines a slip again once its saved summary says that it has ended.
        if previous_summary is not None and previous_summary.state != summary.state:
            await self._file_cancellation(status, time_ms)
            await self._end_relationship(status, owner, time_ms)
        local_name = await self.slips.for_patient(owner).save_summary(
            status.slip, summary, save_full_slip=save_full_slip
        )
        if (store := self.slips.database_store) is not None:
            await delivery.deliver(store, self.session.identity, status)
            await delivery.close_order(store, self.session.identity, status)
            await self._file_reversal(status, owner)
        return local_name, summary

    async def _end_relationship(self, status: SlipStatus, owner: bytes | None, time_ms: int) -> None:
        """End the care relationship that this institution's prescription created, if it has been cancelled."""
        if status.state.state == "cancelled" and owner and (store := self.slips.database_store) is not None:
            from consilium.appkit import care  # Only this case needs the database layer.

            name = chart_entries.resource_id(status)
            await store.run(
                lambda transaction: care.note(transaction, owner, name, None, time_ms), write=True
            )

    async def file_dispenses(
        self, status: SlipStatus, dispense_ids: Collection[str], account: bytes | None = None
    ) -> None:
        """File this pharmacy's dispenses with these ids in the chart, unless the patient has declined.

        `account` is as in `save`. If the patient's account is unknown, the user is told that nothing was filed.
        """
        owner = self._owner(status, account)
        if owner is None or status.text is None:
            self.report.note("Nothing was filed in a chart, because the patient's account is unknown here.")
            return
        if dispense_entries.is_declined(status.text.prescription) or await is_erased(self.session, owner):
            return
        resources = await asyncio.to_thread(dispense_entries.dispenses, status, self.session.identity, owner)
        if new_resources := [resource for key, resource in resources.items() if key in dispense_ids]:
            await filing.file(self.slips.location, APPLICATION, *new_resources)

    async def _file_cancellation(self, status: SlipStatus, time_ms: int) -> None:
        """Update the chart entry of this institution's prescription if anyone has cancelled or replaced it."""
        is_own = self.slips.is_in_database and status.state.clinic == self.session.identity
        if is_own and status.state.state in ("cancelled", "replaced"):
            await filing.update(self.slips.location, APPLICATION, *chart_entries.orders(status, time_ms))

    async def _file_reversal(self, status: SlipStatus, owner: bytes | None) -> None:
        """If this pharmacy has just reversed a dispensing that it had filed, mark it as cancelled in the chart."""
        last_entry = status.note.entries[-1] if status.note and status.note.entries else None
        if last_entry is None or (last_entry.act, last_entry.pharmacy) != ("reverse", self.session.identity):
            return
        if owner := owner or (await self.slips.accounts_of([SavedSlip(code=status.slip.code)]))[0]:
            resources = await asyncio.to_thread(
                dispense_entries.dispenses, status, self.session.identity, owner
            )
            for resource in resources.values():
                if resource["status"] == "cancelled":
                    await filing.update(self.slips.location, APPLICATION, resource)

    async def outbox_for(self, status: SlipStatus, account: bytes | None = None) -> Keep:
        """Return the store for an operation's outbox entry, so that not even that entry is saved without its patient.

        `account` is as in `save`.
        """
        if (
            self.slips.is_in_database
            and status.text is None
            and not await self.slips.last_summary(status.slip)
        ):
            with suppress(Refused):  # An operation that needs the text reports this error itself.
                status = await client.show(self.session, status)
        owner = self._owner(status, account)
        return self.slips if owner is None else self.slips.for_patient(owner)

    def _owner(self, status: SlipStatus, identified_account: bytes | None) -> bytes | None:
        """Return the account that owns a slip in the database: the one that the prescription names, that the caller
        has identified, or that a dispense names.
        """
        if not self.slips.is_in_database:
            return None
        dispensed_to = (
            identifier
            for entry in (status.note.entries if status.note else ())
            for dispense in entry.dispenses
            for identifier in dispense.patient
            if identifier.startswith(f"{IDENTITY_SYSTEM}|")
        )
        prescribed_for = () if status.text is None else status.text.prescription.patient
        return account_of(prescribed_for) or identified_account or account_of(dispensed_to)

    async def _reported_quantity(self, status: SlipStatus) -> Decimal:
        """Return the quantity that the pharmacy has reported as pending, or 0 if it is unavailable."""
        if status.text is None or status.state.reported is None:
            return Decimal(0)
        try:
            note = await read_note(self.session, status, contract.REPORT_LETTER, ())
        except Refused as refusal:
            self.report.note(f"Cannot read the pending dispensing: {refusal.words}")
            return Decimal(0)
        return note.entries[-1].amount if note.entries else Decimal(0)

    async def with_text(self, status: SlipStatus) -> SlipStatus:
        """Return a slip's status with its decrypted prescription.

        If the prescription is unavailable or invalid, warn and return the status unchanged.
        """
        if status.text is not None:
            return status
        try:
            return await client.show(self.session, status)
        except Refused as refusal:
            self.report.note(f"Cannot read the prescription: {refusal.words}")
            return status

    async def _perform(
        self, slip: View, perform: Callable[[SlipStatus, Keep], Awaitable[SlipStatus]]
    ) -> SlipStatus:
        async def perform_with_outbox(status: SlipStatus) -> SlipStatus:
            return await perform(status, await self.outbox_for(status))

        try:
            return await with_current_state(self.session, slip, perform_with_outbox)
        except Interrupted:
            self.report.note(
                "It is not yet known whether the transaction committed. Repeat the same command: it takes "
                "effect only once."
            )
            raise
        except Refused as refusal:
            if refusal.code == contract.CANCELLED.code:
                refusal.detail = CANCELLED_DETAIL
            if refusal.code in HELD_ELSEWHERE_CODES:
                status = await client.look(self.session, slip)
                if status.state.pharmacy is not None:
                    refusal.detail = f"{refusal.words} {status.state.pharmacy.hex()} holds it."
            raise

    async def resume(self, slip: View) -> SlipStatus | None:
        """Resume the slip's outbox entry. Return None if there is no entry, or if its transaction had no effect."""
        outbox, outbox_entry = Outbox[Unfinished](self.session, self.slips), await self.slips.unfinished(slip)
        if outbox_entry is None or await outbox.resume(outbox_entry) is None:
            return None
        slip = outbox_entry.slip()  # The entry may hold the whole slip, even if the caller has only its view.
        await redeliver(self.session, slip, outbox_entry)
        status = await self.with_text(await client.look(self.session, slip))
        await outbox.complete()
        return status


def dispensing_point_for(
    session: Session, node: Node, report: Report, folder: Path | None, *, files_in_chart: bool = False
) -> DispensingPoint:
    """Create a command's context, using the `--slips` folder or else the institution's database."""
    location = StoreLocation.of(session, node, FOLDER, folder)
    if files_in_chart:
        filing.require_institution(location)
    return DispensingPoint(session, SlipStore(location), report, files_in_chart)


async def portal_dispensing_point(desk: Desk, task: contract.Task) -> DispensingPoint:
    """Create the context for a portal user.

    Raises Refused `prescription.not_accredited` unless they may do the task.
    """
    time_ms = await desk.session.tip_ms()
    if not await cached_state(desk.session, {}).judge(
        lambda state: contract.may(state, desk.person, task, time_ms)
    ):
        raise contract.NOT_ACCREDITED(f"{desk.person.hex()} is not accredited to {task}")
    return DispensingPoint.at(desk)


def summary_json(local_name: str, summary: Seen) -> dict[str, Any]:
    """Return a slip's summary as JSON fields, with its local name."""
    return {"slip": local_name, **msgspec.to_builtins(summary), "says": status_text.short_status(summary)}


@contextmanager
def with_error_origin(report: Report, partial_answer: Answer | None = None) -> Iterator[None]:
    """Add the origin to prescription errors: this client, its check of decrypted data, or the ledger.

    `partial_answer` holds results that were completed before the error, and is reported with it.
    """
    try:
        yield
    except Refused as refusal:
        if not refusal.code.startswith("prescription."):
            raise
        origin = client.refused_by(refusal)
        if partial_answer is None:
            report.stands({"refused_by": origin})
        else:
            partial_output = partial_answer.shown
            report.stands(
                {**partial_answer.value, "refused_by": origin}, lambda console: console.print(partial_output)
            )
        error_text = refusal.words
        message = (
            error_text if error_text.startswith("the ledger refused") else f"{WHO[origin]}: {error_text}"
        )
        raise Refused(refusal.code, message, refusal.entry) from None
