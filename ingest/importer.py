"""Validate, classify, encrypt and record one patient's FHIR data in a single call.

    done = await import_bundle(hospital, ada, Path("ada.json").read_bytes(), custodians, save=keep)

This API is for programs that know the patient and hold their wallet. Unlike `consilium records import`, it does not
match patients or detect repeated imports. Both enrol patients through `ingest.enrolment`.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields

from consilium.client.custody import institutions
from consilium.client.operations.records import records, writing
from consilium.client.operations.records.records import Imported
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records import records as charts
from consilium.ingest import enrolment
from consilium.ingest.classification.links import SourcedResource, named_classes
from consilium.ingest.classification.part2 import Part2Lookup
from consilium.ingest.classification.table import Table, extended_table, network_table
from consilium.ingest.payloads import Prepared, prepare
from consilium.ingest.readers.input_files import read_chart
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.problems import Problems
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class Recorded(Imported):
    """The result of an import.

    Attributes:
        classes: Each record's sensitivity categories, as `contracts.kernel.classes` codes.
        unserved: Custodians without a key share. Sensitive records are unreadable until `records.deliver_shares`
            runs.
        left_out: The invalid entries that were skipped.
        sensitive: The categories of referenceable records. Pass it to the next import as `earlier`.
    """

    classes: tuple[tuple[int, ...], ...] = ()
    unserved: tuple[bytes, ...] = ()
    left_out: tuple[str, ...] = ()
    sensitive: Mapping[str, tuple[int, ...]] = field(default_factory=dict)


async def import_bundle(
    session: Session,
    patient: Wallet,
    bundle: bytes,
    custodians: Sequence[RpcClient] = (),
    *,
    save: Callable[[Wallet], None] | None = None,
    partial: bool = False,
    classification: bytes | None = None,
    earlier: Mapping[str, tuple[int, ...]] | None = None,
) -> Recorded:
    """Import one patient's FHIR data as the session's institution.

    A new patient is enrolled and gets a compartment for each sensitivity category.

    Args:
        session: The institution's session.
        patient: The patient's wallet.
        bundle: A Bundle, a single resource or NDJSON.
        custodians: The custodians' nodes; those with a token get envelopes immediately. By default, custodians get
            key shares through the session's node and fetch the envelopes from it within seconds.
        save: Must durably store the wallet with its new compartment secrets. Needed only for a new patient.
        partial: Skip invalid entries instead of failing.
        classification: The contents of the institution's `classification_file`.
        earlier: `sensitive` from the patient's earlier imports.

    Returns:
        The recorded entries and their categories.

    Raises:
        Refused: `bundle.*` or `classification.bad_table` before anything is recorded, `records.unknown_compartment`
            for a new patient without `save`, `records.other_custodian`, or a ledger error.
    """
    table = network_table() if classification is None else extended_table(classification)
    left_out = Problems()
    parsed = await asyncio.to_thread(read_chart, bundle, left_out if partial else None)
    prepared, sensitive = await _prepared(session, parsed, table, earlier)
    owner = Session(session.rpc, session.genesis, patient, clock_ms=lambda: session.clock_ms)
    if save is None and await session.state(charts.PATIENTS, patient.identity) is None:
        told = (
            f"patient {patient.identity.hex()} has no compartments yet: pass `save` to store their new "
            "secrets"
        )
        raise Refused("records.unknown_compartment", told)
    others = await _institutions(session, custodians)
    await _opened(session, owner, save or _keep_nothing, others)
    await writing.invite(owner, session.identity)
    imported = await records.import_records(
        session,
        patient.identity,
        prepared.payloads,
        class_map=await records.class_map_from(session, patient),
        vaults=[one for one in custodians if one.has_token and one is not session.rpc],
    )
    return Recorded(
        **{one.name: getattr(imported, one.name) for one in fields(Imported)},
        classes=tuple(one.classes for one in prepared.payloads),
        unserved=await enrolment.unserved(session, imported, others),
        left_out=tuple(map(str, left_out.listed)),
        sensitive={**(earlier or {}), **sensitive},
    )


async def open_chart(
    session: Session, patient: Session, save: Callable[[Wallet], None], custodians: Sequence[RpcClient] = ()
) -> Wallet:
    """Enrol a patient as the session's institution, with a compartment for each sensitivity category.

    Args:
        patient: The patient's session.
        save: Stores the wallet with its new secrets durably.
        custodians: The other custodians' nodes. If it is empty, all that the session's node can reach are used.

    Returns:
        The wallet that was passed to `save`.

    Raises:
        Refused: as `Session.submit` and `records.open_compartments`.
    """
    return await _opened(session, patient, save, await _institutions(session, custodians))


async def _opened(
    session: Session, patient: Session, save: Callable[[Wallet], None], others: Mapping[bytes, RpcClient]
) -> Wallet:
    serving = await enrolment.admit(session, patient.wallet, others)
    return await records.open_compartments(patient, patient.wallet, session.identity, save, others=serving)


def _keep_nothing(_: Wallet) -> None:
    """Do nothing. An existing patient gets no new secrets to save."""


async def _institutions(session: Session, custodians: Sequence[RpcClient]) -> dict[bytes, RpcClient]:
    """Return the other institutions' clients: those given, or else all that the session's node can reach."""
    if not custodians:
        available = await institutions.available_custodians(session.rpc)
        return {one: client for one, client in available.items() if one != session.identity}
    found: dict[bytes, RpcClient] = {}
    for one in custodians:
        institution = (await one.status())["institution"]
        if institution not in (None, session.identity.hex()):
            found[bytes.fromhex(institution)] = one
    return found


async def _prepared(
    session: Session, parsed: Bundle, table: Table, earlier: Mapping[str, tuple[int, ...]] | None
) -> tuple[Prepared, dict[str, tuple[int, ...]]]:
    """Classify the bundle in a worker thread.

    Also return the categories of the records that later ones may reference.
    """
    author = await Part2Lookup(session).author_of(parsed)

    def classify() -> tuple[Prepared, dict[str, tuple[int, ...]]]:
        sourced = [SourcedResource(entry.full_url, json.loads(entry.raw)) for entry in parsed.entries]
        made = prepare(parsed, table, author, earlier, resources=[one.resource for one in sourced])
        return made, named_classes(sourced, [one.classes for one in made.classified], table)

    return await asyncio.to_thread(classify)
