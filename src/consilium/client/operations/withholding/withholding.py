"""Withhold records or a whole stay from other institutions, with all their parts, and share them again.

    (plan,) = await withholding.plan_stay(session, encounter_id)
    print(len(plan.withheld), "records are withheld, and", len(plan.kept), "stay shared")
    await withholding.apply(session, plan)

The author, the patient, her representatives and emergency access can still read withheld records. Alerts miss them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from consilium.client.documents.listings import parse_object
from consilium.client.operations.charts import charts
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.charts.patient_data import conditions_of
from consilium.client.operations.charts.record_links import ChartLinks
from consilium.client.operations.consent.conditional_consents import NewConsent, grant_conditional
from consilium.client.operations.consent.withholding_conditions import (
    Denial,
    is_withholding,
    packed,
    provisions_for,
)
from consilium.client.operations.network.history import records_of
from consilium.client.operations.withholding import plans, stays
from consilium.client.operations.withholding.plans import Plan as Plan
from consilium.client.rpc import Committed
from consilium.client.session import Session, new_id
from consilium.contracts.access.consent import CONSENTS, EVERYBODY, GRANTS
from consilium.formats.fhir.values import Resource
from consilium.ledger.errors import Refused

_UNREADABLE_CONDITIONS: Final = "sealing.wrong_key"


async def plan_records(session: Session, record_ids: Collection[bytes]) -> Plan:
    """Plan to withhold records with their parts.

    Args:
        session: The patient's session.
        record_ids: The records, each of which stands for all its versions.

    Returns:
        The plan.

    Raises:
        Refused: `erasure.unknown_record` if a record is not in her chart, and as `parts.family_of`.
    """
    chart = await _whole_chart(session)
    _require_known(chart, record_ids)
    return await asyncio.to_thread(plans.for_records, chart, record_ids)


async def plan_stay(
    session: Session, encounter_id: bytes, *other_sessions: Session, keep_essentials: bool = True
) -> list[Plan]:
    """Plan to withhold a stay. Later records that name the stay are withheld too.

    Args:
        session: The session of the account that has the stay's Encounter.
        encounter_id: The Encounter's record.
        other_sessions: The sessions of the patient's other accounts.
        keep_essentials: Whether the stay's allergies and current medicines stay shared.

    Returns:
        One plan for each session, in their order.

    Raises:
        Refused: `erasure.unknown_record` if the record is not one of her Encounters, and as `parts.family_of`.
    """
    account_plans = []
    for _, chart, resources, member_ids in await _stay_in(encounter_id, session, *other_sessions):
        kept_ids = (
            stays.kept_for_safety(member_ids, chart, resources, session.clock_ms) if keep_essentials else None
        )
        account_plans.append(await asyncio.to_thread(plans.for_stay, chart, resources, member_ids, kept_ids))
    return account_plans


async def plan_sharing(session: Session, record_ids: Collection[bytes]) -> Plan:
    """Plan to share records again. A part stays withheld while it belongs to another withheld record.

    Args:
        session: The patient's session.
        record_ids: The records, each of which stands for all its versions.

    Returns:
        The plan.

    Raises:
        Refused: as `plan_records`.
    """
    chart = await _whole_chart(session)
    _require_known(chart, record_ids)
    return await asyncio.to_thread(plans.for_sharing, chart, record_ids, (await _denials_of(session))[0])


async def plan_sharing_stay(session: Session, encounter_id: bytes, *other_sessions: Session) -> list[Plan]:
    """Plan to share all records of a stay again, including those that were withheld separately.

    Args:
        session: The session of the account that has the stay's Encounter.
        encounter_id: The Encounter's record.
        other_sessions: The sessions of the patient's other accounts.

    Returns:
        One plan for each session, in their order.

    Raises:
        Refused: as `plan_stay`.
    """
    return [
        await asyncio.to_thread(plans.for_sharing, chart, member_ids, (await _denials_of(account))[0])
        for account, chart, _, member_ids in await _stay_in(encounter_id, session, *other_sessions)
    ]


async def plan_missing_parts(session: Session) -> Plan:
    """Plan to withhold the parts that her denials do not name, such as those that an earlier release left out.

    Args:
        session: The patient's session.

    Returns:
        The plan. `withheld` has the missing parts, and `kept` the records that are withheld already.

    Raises:
        Refused: as `parts.family_of`.
    """
    chart, (denials, _) = await _whole_chart(session), await _denials_of(session)
    return await asyncio.to_thread(plans.for_missing_parts, chart, denials)


async def apply(
    session: Session, plan: Plan, on_undelivered: Callable[[Sequence[bytes]], None] = lambda custodians: None
) -> tuple[list[bytes], Committed | None]:
    """Carry out a plan in one transaction.

    If the patient has many denials, this also replaces the earlier ones with fewer that withhold the same records.

    Args:
        session: The session of the plan's account.
        plan: The plan.
        on_undelivered: Called with the custodians that did not confirm the conditions. They release nothing meanwhile.

    Returns:
        The ids of the new denials, starting with those of this plan, and the transaction if anything changed.

    Raises:
        Refused: `consent.too_many` beyond about 8,000 listed records, and as `Session.submit`.
    """
    if not (plan.conditions or plan.replaced):
        return [], None
    denials, used_count = await _denials_of(session)
    earlier = {
        consent_id: denial for consent_id, denial in denials.items() if consent_id not in plan.replaced
    }
    packed_ids, new_denials = packed(earlier, plan.conditions, used_count - len(plan.replaced))
    consents = [NewConsent(new_id(), provisions_for(len(denial)), denial) for denial in new_denials]
    committed = await grant_conditional(
        session, consents, revoked=[*plan.replaced, *packed_ids], on_undelivered=on_undelivered
    )
    return [consent.id for consent in consents], committed


def _require_known(chart: ChartLinks, record_ids: Collection[bytes]) -> None:
    for record_id in set(record_ids) - chart.living_ids:
        raise Refused("erasure.unknown_record", f"record {record_id.hex()} is not in the patient's chart")


async def _whole_chart(session: Session) -> ChartLinks:
    record_ids = [line.record for line in await records_of(session.rpc, session.identity) if line.visible]
    return (await family_of(session, session.identity, record_ids)).chart


async def _stay_in(
    encounter_id: bytes, *sessions: Session
) -> list[tuple[Session, ChartLinks, Mapping[bytes, Resource], set[bytes]]]:
    """Return each account's chart, the content that the rules need, and its records of the first account's stay."""
    found: list[tuple[Session, ChartLinks, Mapping[bytes, Resource], set[bytes]]] = []
    stay = None
    for session in sessions:
        chart = await _whole_chart(session)
        wanted = {
            record_id: line
            for record_id, line in chart.lines.items()
            if chart.type_of(record_id) in stays.READ_TYPES and line.later is None
        }
        resources = {
            record.record: parse_object(record.payload)
            async for part in charts.read_own_records(session, wanted.values())
            for record in part.opened
            if record.record in wanted
        }
        if stay is None:
            newest_ids = chart.versions([encounter_id]) & resources.keys()
            if not newest_ids or chart.type_of(newest_id := min(newest_ids)) != "Encounter":
                raise Refused(
                    "erasure.unknown_record", f"record {encounter_id.hex()} is not one of her stays"
                )
            stay = stays.stay_of(chart, newest_id, resources[newest_id])
        found.append((session, chart, resources, stays.records_of_stay(stay, chart, resources)))
    return found


async def _denials_of(session: Session) -> tuple[dict[bytes, Denial], int]:
    """Return the conditions of the patient's withholding denials, and the number of places that her consents take."""
    grants = await session.state(GRANTS, session.identity, EVERYBODY)
    consent_ids, denials = grants.consents if grants else [], {}
    for consent_id in consent_ids:
        consent = await session.state(CONSENTS, consent_id)
        if consent and consent.granted_by == session.identity and is_withholding(consent):
            try:
                denials[consent_id] = await conditions_of(session, consent_id)
            except Refused as refusal:
                if (
                    refusal.code != _UNREADABLE_CONDITIONS
                ):  # A lost key encrypted them, so they stay as they are.
                    raise
    return denials, len(consent_ids)
