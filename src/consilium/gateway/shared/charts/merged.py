"""Show a person's merged and linked accounts as one chart. Each account is opened under its own access decision."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from typing import Any, Final

import msgspec

from consilium.client.linking.person import accounts_of
from consilium.client.rpc.quorum import check_for_outage
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.contracts.kernel.purposes import covers
from consilium.formats.fhir.values import parts
from consilium.gateway.shared.charts.assembly import ORIGIN, placeholder_patient
from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester, is_foreign
from consilium.gateway.shared.gate.gate import Gate
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

NOT_OPENED: Final = frozenset(
    {"gateway.denied", "gateway.ended", "gateway.reason_required", "gateway.unreachable"}
)
"""The errors after which a result names an account instead of including its records."""
_SHOWN_UNDER: Final = "shownUnder"
"""The part of the origin extension that names the account under which another account's record was served."""
_UNCHANGED_TYPES: Final = frozenset({"Binary", "Linkage", "Patient", "Person"})
"""A Linkage or a Person relates the accounts to each other, so it would otherwise link an account with itself."""
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


async def other_accounts(gate: Gate, requester: FhirRequester, account: bytes) -> list[bytes]:
    """Return the person's other accounts. A patient authorises her own application for one account at a time."""
    if requester.is_patient_app or is_foreign(account):
        return []
    accounts = (await gate.person(account, requester)).accounts[1:]
    return list(dict.fromkeys([*accounts, *await _emergency_accounts(gate, requester, account)]))


async def _emergency_accounts(gate: Gate, requester: FhirRequester, account: bytes) -> list[bytes]:
    if gate.emergency_accounts is None or not covers(EMERGENCY_PURPOSE, requester.purpose):
        return []
    return await gate.emergency_accounts(requester.session.identity, account)


async def having_other_accounts(
    gate: Gate, requester: FhirRequester, charts: Sequence[OpenChart]
) -> set[bytes]:
    """Return the charts' accounts for which `other_accounts` is not empty. One lookup serves all of them."""
    persons = {} if requester.is_patient_app else await gate.persons([chart.patient for chart in charts])
    return {
        account
        for account, person in persons.items()
        if len(person.accounts) > 1 or await _emergency_accounts(gate, requester, account)
    }


async def for_whole_person(gate: Gate, requester: FhirRequester) -> FhirRequester:
    """Extend a clinician's launch to the accounts that the launch patient has now."""
    if requester.patient is None:
        return requester
    try:
        accounts = await other_accounts(gate, requester, requester.patient)
    except Refused as refusal:
        if not is_node_error(refusal):
            raise
        accounts = []  # The queue accepts the launch patient's records while the node is down.
    return replace(requester, other_accounts=frozenset(accounts))


async def open_other_accounts(
    gate: Gate,
    requester: FhirRequester,
    patient: bytes,
    open_account: Callable[[FhirRequester, bytes], Awaitable[None]],
) -> list[bytes]:
    """Call `open_account` for each of the person's other accounts, and skip those that refuse the requester.

    Opening an account can reveal further links. No request is made that the ledger would refuse. Return the
    accounts that an outage has kept closed.
    """
    unreachable_accounts = []

    async def visit(account: bytes) -> list[bytes] | None:
        if account != patient:
            await check_for_outage()  # Otherwise each account would wait for an outage that has just begun.
            try:
                if await gate.hidden_patients(requester, [account]):
                    return None
                reader = await for_whole_person(gate, requester)
                await open_account(replace(reader, automated=True, permitted_only=True), account)
            except Refused as refusal:
                if refusal.code not in NOT_OPENED:
                    raise
                if refusal.code == "gateway.unreachable":
                    unreachable_accounts.append(account)
                return None
        return await other_accounts(gate, requester, account)

    await accounts_of(patient, visit)
    return unreachable_accounts


async def with_other_accounts(
    charts: Charts, gate: Gate, requester: FhirRequester, chart: OpenChart
) -> list[OpenChart]:
    """Return a chart, followed by the charts of the person's other accounts that the requester may read.

    Raises Refused `gateway.denied` if another account blocks the requester. The gate checks only the resources in a
    response, so a count or an empty result would otherwise tell the requester what the chart contains.
    """
    if await gate.is_blocked_elsewhere(requester, chart.patient):
        raise Refused("gateway.denied")
    opened_charts = [chart]

    async def open_account(reader: FhirRequester, account: bytes) -> None:
        opened_charts.append(await charts.open(reader, account))

    await open_other_accounts(gate, requester, chart.patient, open_account)
    return opened_charts


async def as_one_chart(charts: Sequence[OpenChart]) -> OpenChart:
    """Join a person's charts so that every record refers to the first chart's Patient."""
    return charts[0] if len(charts) == 1 else await asyncio.to_thread(joined, charts, has_one_subject=True)


async def without_blocked(gate: Gate, requester: FhirRequester, chart: OpenChart) -> OpenChart:
    """Remove the records that a block in another account covers. The ledger knows neither merges nor links."""
    if await gate.merged_limit(requester, chart.patient) is None:
        return chart
    older_entries = [entry for versions in chart.older.values() for entry in versions]
    record_ids = [entry.record for entry in (*chart, *older_entries) if entry.record]
    if not (blocked_ids := await gate.forbidden_records(requester, chart.patient, record_ids)):
        return chart
    entries = [entry for entry in chart if entry.record not in blocked_ids]
    if (patient_entry := chart.find("Patient", chart.patient.hex())) and patient_entry.record in blocked_ids:
        entries.append(placeholder_patient(chart.patient))
    blocked_keys = {(entry.type, entry.id) for entry in chart if entry.record in blocked_ids}
    older_versions = {
        key: [version for version in versions if version.record not in blocked_ids]
        for key, versions in chart.older.items()
        if key not in blocked_keys
    }
    return replace(chart, entries=entries, older=older_versions, index={})


def joined(charts: Sequence[OpenChart], *, has_one_subject: bool = False) -> OpenChart:
    """Add the records of the other charts to the first, which supplies the Patient.

    `has_one_subject` makes the added records refer to the first chart's Patient.
    """
    first_chart, *other_charts = charts
    if not other_charts:
        return first_chart
    added_entries = [
        entry
        for chart in other_charts
        for entry in (_entries_under(chart, first_chart.patient) if has_one_subject else chart)
        if entry.type != "Patient"
    ]
    return OpenChart(
        first_chart.patient,
        sorted([*first_chart, *added_entries], key=lambda entry: entry.recorded_ms),
        min(chart.until_ms for chart in charts),
        first_chart.older,
        is_incomplete=any(chart.is_incomplete for chart in charts),
        is_loading=any(chart.is_loading for chart in charts),
        has_lost_records=any(chart.has_lost_records for chart in charts),
        only_types=frozenset().union(*(chart.only_types for chart in charts)),
    )


def _entries_under(chart: OpenChart, patient: bytes) -> list[Entry]:
    entries: list[Entry] | None = chart.index.get((_SHOWN_UNDER, patient))
    if entries is None:
        entries = chart.index[_SHOWN_UNDER, patient] = [shown_under(entry, patient) for entry in chart]
    return entries


def shown_under(entry: Entry, patient: bytes | None) -> Entry:
    """Make another account's resource refer to `patient`. The gate still checks it against its own account."""
    if patient is None or entry.patient in (patient, b"") or entry.type in _UNCHANGED_TYPES:
        return entry
    old_reference, new_reference = (
        f'"Patient/{account.hex()}"'.encode() for account in (entry.patient, patient)
    )
    body = (entry.body or _encoder.encode(entry.resource)).replace(old_reference, new_reference)
    resource = _decoder.decode(body)
    for origin in _origins(resource):
        origin["extension"].append({"url": _SHOWN_UNDER, "valueString": patient.hex()})
    return replace(entry, body=_encoder.encode(resource), resource=resource)


def was_shown_under(resource: Mapping[str, Any], patient: bytes) -> bool:
    """Return whether a client's copy of a resource names `patient` only because of `shown_under`."""
    marker = {"url": _SHOWN_UNDER, "valueString": patient.hex()}
    return any(marker in origin.get("extension", ()) for origin in _origins(resource))


def _origins(resource: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    extensions = parts(resource.get("meta", {}).get("extension"))
    return [extension for extension in extensions if extension.get("url") == ORIGIN]
