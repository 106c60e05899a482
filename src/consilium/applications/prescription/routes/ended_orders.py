"""End a prescription when its institution ends the order in the chart, whichever way that correction arrives.

For example, a doctor marks an order as entered in error in her EHR. The ledger announces the corrected record, and this
job cancels the prescription. An order that is put on hold only suspends it until the order is active again.
The job also searches once for the orders that ended before its first run, for example under an earlier release.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final, NamedTuple

from consilium.appkit import ItemId, JobContext, JobItems, members
from consilium.applications.prescription import client
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.database.restrictions import Action, Restriction
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.slip_files import SavedSlip
from consilium.applications.prescription.routes import decision_effects
from consilium.applications.prescription.routes.shared import is_open, store_of
from consilium.applications.prescription.workflows import chart_entries, fhir_export
from consilium.database import DatabaseTransaction
from consilium.formats import terminology, values

PAGE_SLIPS: Final = 500
CHARTS_PER_RUN_MAX: Final = 20
"""The search of earlier corrections delays new ones by at most this many charts."""
_FINISHED: Final = "finished"
_DELETED: Final = {"system": "urn:consilium:written", "code": "deleted"}
_FOLLOWER: Final = "follower of ended orders"
_SEARCH: Final = "search of earlier corrections"


class _Change(NamedTuple):
    """What a corrected record requires. `source` says whether it is the chart entry or the EHR's own order."""

    restriction: Restriction
    source: str


async def run(context: JobContext) -> None:
    """Store a restriction for each prescription whose order the institution has ended since the last run."""
    if _FOLLOWER not in context.state:
        await store_of(context).run(restrictions.load_bookmark)  # The follower needs the store's tables.
        context.state[_FOLLOWER] = members.corrections_follower(
            context,
            "prescription.corrections",
            restrictions.load_bookmark,
            restrictions.save_bookmark,
            partial(_restrictions_after, context),
            _request_all,
        )
    await context.state[_FOLLOWER].run_once()
    if _SEARCH not in context.state:
        load = partial(restrictions.load_bookmark, name=restrictions.EARLIER_CORRECTIONS)
        bookmark = await store_of(context).run(load)
        context.state[_SEARCH] = _EarlierCorrections(bookmark or "")
    await context.state[_SEARCH].run_once(context)


class _EarlierCorrections:
    """Searches each chart that has a valid prescription. The follower has started, so it sees all later changes."""

    def __init__(self, bookmark: str) -> None:
        self._bookmark = bookmark
        self._waiting_patients: set[bytes] = set()

    async def run_once(self, context: JobContext) -> None:
        """Search the next charts. The stored bookmark stays before a chart that has failed."""
        if self._bookmark == _FINISHED and not self._waiting_patients:
            return
        if self._bookmark != _FINISHED and len(self._waiting_patients) < PAGE_SLIPS:
            await self._list_patients(context)
        await (
            JobItems(context, "prescription.corrections")
            .part("earlier")
            .for_each(
                sorted(self._waiting_patients),
                partial(self._search, context),
                lambda patient: ItemId(patient, patient),
            )
        )
        if not self._waiting_patients:
            name = restrictions.EARLIER_CORRECTIONS
            save = partial(restrictions.save_bookmark, bookmark=self._bookmark, name=name)
            await store_of(context).run(save, write=True)

    async def _list_patients(self, context: JobContext) -> None:
        last_key = bytes.fromhex(self._bookmark)
        page = await store_of(context).run(
            lambda transaction: SlipTables(transaction).page_with_accounts(last_key, PAGE_SLIPS)
        )
        open_slips = [(key, account) for key, account, slip in page if account and is_open(context, slip)]
        self._waiting_patients.update(account for _, account in open_slips[:CHARTS_PER_RUN_MAX])
        if len(open_slips) > CHARTS_PER_RUN_MAX:
            self._bookmark = open_slips[CHARTS_PER_RUN_MAX - 1][0].hex()
        else:
            self._bookmark = page[-1][0].hex() if len(page) == PAGE_SLIPS else _FINISHED

    async def _search(self, context: JobContext, patient: bytes) -> None:
        for account in (await context.person(patient)).accounts:
            for correction, time_ms in await members.newest_corrections(context.session, account):
                if changes := await _restrictions_after(context, correction, time_ms):
                    await store_of(context).run(partial(_request_all, changes=changes), write=True)
        self._waiting_patients.discard(patient)


async def _restrictions_after(
    context: JobContext, correction: members.Corrected, time_ms: int = 0
) -> list[_Change]:
    """Return what a correction requires. An old one needs its time, so that it overrules no later decision."""
    saved_slips = {
        (account, order_id): saved_slip
        for account in (await context.person(correction.patient)).accounts
        for order_id, saved_slip in (await decision_effects.open_slips(context, account)).items()
    }
    if not saved_slips:
        return []
    new_version = await members.read_own(context.session, correction.record)
    if new_version.get("resourceType") != "MedicationRequest":
        return []
    # A deletion may have no content, and a correction may have lost its identifiers.
    versions = (new_version, await members.read_own(context.session, correction.outdated))
    if (action := _action_for(*versions)) is None:
        return []
    source = "entry" if any(map(chart_entries.order_ids, versions)) else "order"
    return [
        _Change(Restriction(account, order_id, action, time_ms or context.session.clock_ms), source)
        for (account, order_id), saved_slip in saved_slips.items()
        if any([await _is_order_of(context, version, order_id, saved_slip) for version in versions])
    ]


def _action_for(order: dict[str, Any], outdated: dict[str, Any]) -> Action | None:
    tags = (tag for meta in values.parts(order.get("meta")) for tag in values.parts(meta.get("tag")))
    if order.get("status") in chart_entries.ENDED_STATUSES or _DELETED in tags:
        return "end"
    if order.get("status") == "active":
        return "resume"
    # The application files its own holds late, when the prescription may have been resumed. An EHR that
    # changes only the status leaves the application's reason in an active order, and in its next hold.
    own_reason = {"text": fhir_export.HOLD_REASON}
    has_inherited_reason = (outdated.get("status"), outdated.get("statusReason")) == ("active", own_reason)
    is_own_hold = order.get("statusReason") == own_reason and not has_inherited_reason
    return "pause" if order.get("status") == "on-hold" and not is_own_hold else None


async def _is_order_of(
    context: JobContext, order: dict[str, Any], order_id: str, saved_slip: SavedSlip
) -> bool:
    """Return whether a record is a prescription's chart entry, or the EHR's order from which it was drafted."""
    if order_ids := chart_entries.order_ids(order):
        return order_id in order_ids
    identifiers = {
        f"{values.text(identifier.get('system'))}|{values.text(identifier.get('value'))}"
        for identifier in values.parts(order.get("identifier"))
    }
    # The medicines of one paper prescription can share an identifier.
    product = terminology.medication_of(order).product
    codes = [f"{code.system}|{code.code}" for code in product.codes]
    is_other_medicine = (product.names or codes) and not decision_effects.is_for(
        saved_slip, product.names, codes
    )
    if not identifiers or is_other_medicine:
        return False
    text = (await client.show(context.session, saved_slip.slip())).text
    return text is not None and not identifiers.isdisjoint(fhir.identifiers_of(text.prescription))


def _request_all(transaction: DatabaseTransaction, changes: list[_Change]) -> None:
    for restriction, source in changes:
        if restriction.action == "end":
            restrictions.request(transaction, restriction)
        else:
            held_ms = restriction.decided_ms if restriction.action == "pause" else None
            restrictions.request_order_hold(
                transaction, restriction.patient, restriction.order, source, held_ms
            )
