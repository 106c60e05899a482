"""Helpers that the prescriber's and the pharmacy's FHIR operations share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import wraps
from typing import Any, Final

from consilium.appkit import Context, Desk, JobContext, LazyStore, Request, RouteError, sensitivity
from consilium.applications.prescription import contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.errors import RESTRICTED
from consilium.applications.prescription.formats.slip_files import SavedSlip
from consilium.applications.prescription.model.document import Prescription, account_of
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows.slip_store import SCHEMA_MODULE
from consilium.client import is_erased, is_transient_error
from consilium.formats import strict
from consilium.ledger.api import Refused

LOCKS: Final = 64
LOCK_TIMEOUT_S: Final = 30.0

Handler = Callable[[Context, Request], Awaitable[Any]]


def collecting_notes(handler: Handler) -> Handler:
    """Wrap a handler so that it collects the parsers' notes, such as warnings about elements that they did not use."""

    @wraps(handler)
    async def handle(context: Context, request: Request) -> Any:
        with strict.collect():
            return await handler(context, request)

    return handle


def store_of(context: JobContext) -> LazyStore:
    """Return the application's store in the institution's database."""
    store: LazyStore = context.state.setdefault("store", LazyStore(context.database, SCHEMA_MODULE))
    return store


def exclusive(context: JobContext, slip: View) -> AbstractAsyncContextManager[None]:
    """Return a context in which no other request of this institution changes the prescription."""
    lock_number = context.database.lookup("prescription.lock", slip.view.secret)[0] % LOCKS
    return context.database.exclusive(f"prescription-{lock_number}", LOCK_TIMEOUT_S)


async def saved_slips_of(context: JobContext, patient: bytes) -> list[SavedSlip]:
    """Return the patient's slips that this institution has saved, as their issuer or as a pharmacy."""
    rows = await LazyStore(context.database, SCHEMA_MODULE).run(
        lambda transaction: SlipTables(transaction).of_patient(patient)
    )
    return [saved_slip for _, saved_slip in rows]


async def merged_slips_of(context: Context, patient: bytes) -> list[SavedSlip]:
    """Return the saved slips of an account and of the accounts that staff have merged with it."""
    accounts = (await context.person(patient)).merged
    return [saved_slip for account in accounts for saved_slip in await saved_slips_of(context, account)]


def categories_of(prescription: Prescription) -> frozenset[int]:
    """Return a prescription's sensitive categories. This blocks."""
    return sensitivity.categories_of(prescription.bundle)


async def is_readable(desk: Desk, status: SlipStatus) -> bool:
    """Return whether the account that a prescription names, if any, lets the user see it. Log a refusal."""
    if status.text is None or (account := account_of(status.text.prescription.patient)) is None:
        return True
    if await sensitivity.readable(desk, [status.text.prescription], lambda _: account, categories_of):
        return True
    if await is_erased(desk.session, account):  # The slip stays valid after its patient's erasure.
        return True
    desk.log_refusal([account])
    return False


async def require_readable(desk: Desk, status: SlipStatus) -> SlipStatus:
    """Return a status with its text. Raises `prescription.restricted` unless the user may see the prescription."""
    if not await is_readable(desk, status):
        raise RouteError(RESTRICTED(), 403)
    return status


def require_may_cancel(context: Context, status: SlipStatus) -> None:
    """Raise Refused unless the caller may cancel a prescription.

    The ledger knows only institutions, so it lets a hospital cancel what its own pharmacy holds.
    """
    if status.state.pharmacy is None and "prescribe" not in context.caller.permissions:
        raise contract.NOT_THE_PRESCRIBER()
    if status.state.pharmacy is not None and "dispense" not in context.caller.permissions:
        raise contract.WITH_A_PHARMACY()


async def find_account(context: Context, identifiers: Sequence[str], *, are_own_ids: bool) -> bytes | None:
    """Return the account that a prescription's patient identifiers match, or None unless exactly one does.

    A FHIR resource id counts only if `are_own_ids` says that the calling system assigned it.
    """
    candidate_accounts = {account_of(identifiers)} if not are_own_ids else set()
    for identifier in identifiers:
        system, _, value = identifier.rpartition("|")
        if system != "Patient" and system:
            candidate_accounts.add(await context.account(identifier))
        elif system and are_own_ids:
            candidate_accounts.add(await context.account(f"Patient/{value}"))
    accounts = [account for account in candidate_accounts if account is not None]
    return accounts[0] if len(accounts) == 1 else None


async def file_in_chart(context: Context, resources: Sequence[Mapping[str, Any]]) -> None:
    """File chart entries after the ledger has committed. If the chart rejects them, the response has a warning."""
    try:
        await context.file(*resources)
    except Refused as refusal:
        if is_transient_error(refusal):
            raise
        strict.note(
            f"The operation succeeded, but the chart rejected its entry: {refusal.code}: {refusal.words}"
        )


def is_open(context: JobContext, saved_slip: SavedSlip) -> bool:
    """Return whether this institution issued a prescription, and last saw it valid."""
    return (
        (summary := saved_slip.seen) is not None
        and summary.is_open
        and summary.clinic == context.session.identity.hex()
        and summary.until_ms > context.session.clock_ms
    )
