"""Verify and decrypt the records that custodians have released.

The reader verifies each envelope against its on-chain anchor and each data key against the envelope's commitment, so
the result is exactly what the author encrypted.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from consilium.client.certified_state import CertifiedState, judge_all
from consilium.client.content_ids import is_listing
from consilium.client.continuations import standing_of
from consilium.client.crypto import records as sealing
from consilium.client.crypto.envelope import (
    Context,
    EnvelopeHead,
    key_commitment,
    parse_anchored,
)
from consilium.client.crypto.record_streams import evidence_of
from consilium.client.crypto.release import Partial, SegmentPartial
from consilium.client.crypto.segments import SegmentKey, combine_segment
from consilium.client.crypto.sharing import CompartmentKey
from consilium.client.custody.releases import (
    Answer,
)
from consilium.client.operations.charts.access_results import (
    LARGE,
    REPLACED,
    Asked,
    Fetched,
    Opened,
    Withheld,
    by_relevance,
    verdict_of,
)
from consilium.client.operations.network.history import in_parts, records_of
from consilium.client.session import Session
from consilium.contracts.people import identity as identities
from consilium.contracts.records import records
from consilium.contracts.writing import standing, writing
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader


class _DecryptionInput(NamedTuple):
    """The inputs needed to decrypt one record."""

    identifier: bytes
    record: records.Record
    key: CompartmentKey
    envelope: bytes
    partials: list[Partial | SegmentPartial]
    with_evidence: bool = False


class ShortcutFailedError(Exception):
    """Signals that a record did not open, and that the reader needs each custodian's envelope, partial decryption and
    proof for it. Those either open the record or identify the faulty party.
    """


class LedgerCache:
    """A cache of record entries and compartment keys for the duration of one read."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self._records: dict[bytes, records.Record | None] = {}
        self._keys: dict[tuple[bytes, int], CompartmentKey] = {}
        self._allowed_ids: list[bytes] | None = None

    async def entries(self, record_ids: Sequence[bytes]) -> dict[bytes, records.Record | None]:
        """Return the records' entries in certified state."""
        uncached_ids = [record_id for record_id in record_ids if record_id not in self._records]
        fetched_records = await self.session.states(records.RECORDS, uncached_ids)
        self._records.update(zip(uncached_ids, fetched_records, strict=True))
        return {record_id: self._records[record_id] for record_id in record_ids}

    async def key(self, record: records.Record) -> CompartmentKey:
        """Return the compartment key to which a record is encrypted. Raises Refused `records.unknown_compartment`."""
        epoch_id = (record.compartment, record.epoch)
        if epoch_id not in self._keys:
            self._keys[epoch_id] = await compartment_key(self.session, *epoch_id)
        return self._keys[epoch_id]

    def forget_keys(self) -> None:
        """Drop the cached keys, whose commitments a re-sharing may have changed."""
        self._keys.clear()

    async def allowed(self, access_request: Asked) -> dict[bytes, records.Record | None]:
        """Return all records that the decision allows: those it lists, and the visible records of allowed
        compartments.
        """
        if self._allowed_ids is None and access_request.wanted_ids is not None:
            self._allowed_ids = sorted(access_request.wanted_ids)
        if self._allowed_ids is None:
            allowing_verdicts = [verdict for verdict in access_request.decision.verdicts if verdict.allow]
            record_ids = [record_id for verdict in allowing_verdicts for record_id in verdict.records or ()]
            for patient in dict.fromkeys(
                verdict.patient for verdict in allowing_verdicts if verdict.records is None
            ):
                if patient is not None:
                    record_lines = await records_of(self.session.rpc, patient)
                    visible_records = await self.entries(
                        [line.record for line in record_lines if line.visible]
                    )
                    record_ids += [
                        record_id
                        for record_id, record in visible_records.items()
                        if verdict_of(access_request, record_id, record) is not None
                    ]
            self._allowed_ids = list(dict.fromkeys(record_ids))
        return await self.entries(self._allowed_ids)

    async def prepare(self, access_request: Asked) -> None:
        """Prefetch the entries and keys needed to decrypt the decision's records. Raises like `key`."""
        for record in (await self.allowed(access_request)).values():
            if record is not None:
                await self.key(record)


async def decrypt_released(
    ledger_cache: LedgerCache, access_request: Asked, responses: Sequence[Answer | Refused]
) -> Fetched:
    """Decrypt the released records and list the rest as withheld."""
    session = ledger_cache.session
    refusals = by_relevance([response for response in responses if isinstance(response, Refused)])
    successful_responses = [response for response in responses if isinstance(response, Answer)]
    released_ids = list(
        dict.fromkeys(record_id for response in successful_responses for record_id in response.partials)
    )
    allowed_records = select_allowed(access_request, await ledger_cache.entries(released_ids))
    if any(
        isinstance(partial, SegmentPartial)
        for response in successful_responses
        for partial in response.partials.values()
    ):
        allowed_records = _in_decision_order(access_request, allowed_records)
    valid_responses = [
        response
        for response in successful_responses
        if all(record_id in allowed_records for record_id in response.partials)
    ]
    if len(valid_responses) < len(successful_responses):
        refusals.append(
            Refused(
                "sealing.wrong_request",
                "a custodian returned a record that the access decision does not cover",
            )
        )
    if not valid_responses:
        raise refusals[0] if refusals else Refused("sealing.too_few_partials", "no custodian was asked")
    withheld = _unreleased_records(access_request, valid_responses, refusals)
    decryption_inputs: list[_DecryptionInput] = []
    for record_id, (record, verdict_index) in allowed_records.items():
        if access_request.wanted_ids is not None:
            is_wanted = record_id in access_request.wanted_ids
        else:
            is_wanted = bool(access_request.decision.verdicts[verdict_index].records) or not is_listing(
                record_id
            )
        if not is_wanted or not any(record_id in response.partials for response in valid_responses):
            continue
        key = await ledger_cache.key(record)
        partials = [
            response.partials[record_id] for response in valid_responses if record_id in response.partials
        ]
        if len(partials) < key.threshold:
            withheld.append(
                Withheld(
                    verdict_index,
                    record_id,
                    _missing_partials_error(verdict_index, record_id, valid_responses, refusals),
                )
            )
            continue
        envelopes = [
            response.envelopes[record.envelope]
            for response in valid_responses
            if record.envelope in response.envelopes
        ]
        if not envelopes and any(response.waived_envelopes for response in valid_responses):
            raise ShortcutFailedError
        if not envelopes:
            missing_error = Refused(
                "sealing.wrong_anchor", f"the envelope of record {record_id.hex()} is missing"
            )
            withheld.append(Withheld(verdict_index, record_id, missing_error))
            continue
        decryption_inputs.append(
            _DecryptionInput(record_id, record, key, envelopes[0], partials, access_request.with_evidence)
        )
    outcomes = await asyncio.to_thread(_open_all, session.chain_id, decryption_inputs)
    if any(response.waived_proofs for response in valid_responses) and any(
        isinstance(outcome, Refused) and outcome.code == "sealing.bad_partial" for outcome in outcomes
    ):
        raise ShortcutFailedError
    authors = {
        decryption_input.identifier: decryption_input.record.author for decryption_input in decryption_inputs
    }
    signer_errors = await _signer_errors(
        session, [(outcome, authors[outcome.record]) for outcome in outcomes if isinstance(outcome, Opened)]
    )
    for outcome, decryption_input in zip(outcomes, decryption_inputs, strict=True):
        problem = (
            outcome
            if isinstance(outcome, Refused)
            else signer_errors.get((outcome.header.key, decryption_input.record.author))
        )
        if problem is not None:
            withheld.append(
                Withheld(
                    allowed_records[decryption_input.identifier][1], decryption_input.identifier, problem
                )
            )
    withheld_ids = {withheld_record.record for withheld_record in withheld}
    valid_records = [
        outcome for outcome in outcomes if isinstance(outcome, Opened) and outcome.record not in withheld_ids
    ]
    return Fetched(await _with_writing_basis(session, valid_records, allowed_records), tuple(withheld))


async def _with_writing_basis(
    session: Session,
    opened_records: Sequence[Opened],
    allowed_records: Mapping[bytes, tuple[records.Record, int]],
) -> tuple[Opened, ...]:
    """Attach to each record its author's authorisation to write to the chart, as the ledger stores it. Sort the records
    whose authorisation is unconfirmed last.
    """
    bundles = list(
        dict.fromkeys(
            (allowed_records[record.record][0].author, allowed_records[record.record][0].bundle)
            for record in opened_records
        )
    )
    bases = await judge_all(
        session.rpc.states, [functools.partial(_basis_of, bundle=bundle) for bundle in bundles]
    )
    basis_by_bundle = dict(zip(bundles, bases, strict=True))
    annotated_records = [
        Opened(
            record.record,
            record.payload,
            record.header,
            basis_by_bundle[
                allowed_records[record.record][0].author, allowed_records[record.record][0].bundle
            ],
            record.evidence,
        )
        for record in opened_records
    ]
    state = CertifiedState(session.rpc)

    async def with_inherited_standing(record: Opened) -> Opened:
        if not standing.lacks_basis(record.written):
            return record
        return replace(record, written=await state.judge(lambda reader: standing_of(reader, record.record)))

    if any(map(standing.lacks_basis, bases)):
        annotated_records = await in_parts(annotated_records, with_inherited_standing)
    return tuple(sorted(annotated_records, key=lambda record: writing.confirmation_rank(record.written)))


def _basis_of(state: StateReader, bundle: tuple[bytes, bytes]) -> writing.Written | None:
    return writing.WRITTEN.get(state, *bundle)


def select_allowed(
    access_request: Asked, records_by_id: Mapping[bytes, records.Record | None]
) -> dict[bytes, tuple[records.Record, int]]:
    """Select the records that the decision allows, each with the index of its verdict."""
    allowed_records: dict[bytes, tuple[records.Record, int]] = {}
    for record_id, record in records_by_id.items():
        verdict_index = verdict_of(access_request, record_id, record)
        if record is not None and verdict_index is not None:
            allowed_records[record_id] = (record, verdict_index)
    return allowed_records


def _in_decision_order(
    access_request: Asked, allowed_records: Mapping[bytes, tuple[records.Record, int]]
) -> dict[bytes, tuple[records.Record, int]]:
    """Sort records by verdict, and then as it lists them, or else oldest first. A release has its segments last."""
    listed_positions = {
        record_id: position
        for verdict in access_request.decision.verdicts
        for position, record_id in enumerate(verdict.records or ())
    }
    oldest_first = sorted(
        (record for record, _ in allowed_records.values()), key=lambda record: record.anchored_ms
    )
    bundles = dict.fromkeys(record.bundle for record in oldest_first)
    bundle_ranks = {bundle_id: rank for rank, bundle_id in enumerate(bundles)}

    def order(record_id: bytes) -> tuple[int, ...]:
        record, verdict_index = allowed_records[record_id]
        return verdict_index, listed_positions.get(record_id, 0), bundle_ranks[record.bundle], record.position

    return {record_id: allowed_records[record_id] for record_id in sorted(allowed_records, key=order)}


def _unreleased_records(
    access_request: Asked, responses: Sequence[Answer], refusals: Sequence[Refused]
) -> list[Withheld]:
    """List the allowed records that no custodian released, with the reasons given.

    Records excluded by the patient's consent conditions are omitted legitimately, and the reader cannot tell which
    they are. Raises Refused `custodian.incomplete` if any other record is omitted without a reason.
    """
    released_ids = {record_id for response in responses for record_id in response.partials}
    withheld: list[Withheld] = []
    missing_ids: list[bytes] = []
    for index, verdict in enumerate(access_request.decision.verdicts):
        if not verdict.allow:
            continue
        failures = withheld_reasons(index, responses)
        verdict_failure = next((failure for failure in failures if failure.record is None), None)
        if verdict.records is None:
            failures_by_record = {
                failure.record: failure
                for failure in failures
                if failure.record is not None
                and (access_request.wanted_ids is None or failure.record in access_request.wanted_ids)
            }
            withheld += [
                failure for record_id, failure in failures_by_record.items() if record_id not in released_ids
            ]
            if (
                sum(failure.record is None for failure in failures) == len(responses)
                and verdict_failure is not None
            ):
                withheld.append(verdict_failure)
            continue
        # "Too large" takes precedence over the error of another custodian, which may not have the record yet.
        reversed_failures = failures[::-1]
        reasons_by_record = {
            failure.record: failure
            for failure in sorted(reversed_failures, key=lambda failure: failure.refusal.code == LARGE)
        }
        for record_id in verdict.records:
            reason = reasons_by_record.get(record_id) or verdict_failure
            if record_id in released_ids or (reason is None and verdict.obligations):
                continue
            if reason is not None and (reason.refusal.code, reason.refusal.detail) == REPLACED:
                continue
            if reason is not None:
                withheld.append(Withheld(index, record_id, reason.refusal))
            elif refusals:
                withheld.append(Withheld(index, record_id, refusals[0]))
            else:
                missing_ids.append(record_id)
    if missing_ids:
        raise Refused(
            "custodian.incomplete",
            f"custodians omitted {len(missing_ids)} records, starting with {missing_ids[0].hex()}",
        )
    return withheld


def withheld_reasons(verdict_index: int, responses: Sequence[Answer]) -> list[Withheld]:
    """Return the custodians' reasons for withholding records of one verdict."""
    return [
        Withheld(verdict_index, withheld_record.record, Refused(withheld_record.code, withheld_record.detail))
        for response in responses
        for withheld_record in response.withheld
        if withheld_record.verdict == verdict_index
    ]


def _missing_partials_error(
    verdict_index: int, record_id: bytes, responses: Sequence[Answer], refusals: Sequence[Refused]
) -> Refused:
    """Return the error that explains why a record has too few partial decryptions."""
    reported_errors = [
        failure.refusal
        for failure in withheld_reasons(verdict_index, responses)
        if failure.record in (record_id, None)
    ]
    if reported_errors or refusals:
        return [*reported_errors, *refusals][0]
    return Refused("sealing.too_few_partials", f"record {record_id.hex()}")


async def _signer_errors(
    session: Session, records_with_authors: Sequence[tuple[Opened, bytes]]
) -> dict[tuple[bytes, bytes], Refused]:
    """Return an error for each (header signing key, author) pair whose key is not authorised to sign for the author."""
    errors_by_signer: dict[tuple[bytes, bytes], Refused] = {}
    for signer in dict.fromkeys((record.header.key, author) for record, author in records_with_authors):
        try:
            await check_author(session, *signer)
        except Refused as refusal:
            if refusal.code != "sealing.bad_signature":
                raise
            errors_by_signer[signer] = refusal
    return errors_by_signer


async def check_author(session: Session, key: bytes, author: bytes) -> None:
    """Check that a header's signing key belongs, or belonged, to the authoring institution or its staff.

    The signature itself must already be verified.

    Args:
        key: The public key that signed the header.
        author: The authoring institution's id.

    Raises:
        Refused: `sealing.bad_signature`.
    """
    key_entry = await session.state(identities.KEYS, key)
    if key_entry is not None and key_entry.identity == author:
        return
    try:
        signer = None if key_entry is None else await session.state(identities.IDENTITIES, key_entry.identity)
    except Refused as refusal:
        # A portal listener hides the identity of a patient's representative from her readers.
        if (
            refusal.code != "portal.unauthorised"
            or (await session.identity_of(author)).kind != identities.PATIENT
        ):
            raise
        return
    if signer is not None and (signer.kind, signer.sponsor) == (identities.PRACTITIONER, author):
        return
    # The ledger checked the representative who anchored a patient-supplied record, and the anchor covers the header.
    author_identity = None if signer is None else await session.state(identities.IDENTITIES, author)
    if author_identity is None or author_identity.kind != identities.PATIENT:
        raise Refused(
            "sealing.bad_signature",
            f"key {key.hex()[:16]}… is not authorised to sign for the record's author",
        )


async def compartment_key(session: Session, compartment: bytes, number: int) -> CompartmentKey:
    """Return the public key of a compartment's epoch.

    Args:
        compartment: The compartment's id.
        number: The epoch number, from 0.

    Returns:
        The epoch's public key and share commitments.

    Raises:
        Refused: `records.unknown_compartment`.
    """
    epoch = await session.state(records.EPOCHS, compartment, records.epoch_bytes(number))
    if epoch is None:
        raise Refused("records.unknown_compartment", compartment.hex())
    return CompartmentKey(session.chain_id, compartment, number, tuple(epoch.commitments))


def _open_all(chain_id: bytes, decryption_inputs: Sequence[_DecryptionInput]) -> list[Opened | Refused]:
    """Decrypt records, returning each record or its error."""
    segment_keys: dict[bytes, SegmentKey] = {}
    return [_open_record(chain_id, decryption_input, segment_keys) for decryption_input in decryption_inputs]


def _data_key(
    head: EnvelopeHead,
    context: Context,
    decryption_input: _DecryptionInput,
    segment_keys: dict[bytes, SegmentKey],
) -> bytes:
    """Return a record's data key, from its segment's partial decryptions if there are any, or else from its own."""
    key, partials = decryption_input.key, decryption_input.partials
    own_partials = [partial for partial in partials if isinstance(partial, Partial)]
    segment_partials = [partial for partial in partials if isinstance(partial, SegmentPartial)]
    if not segment_partials:
        return sealing.data_key_with_partials(head, context, key, own_partials)[0]
    with suppress(Refused):
        if len(segment_partials) < key.threshold:
            return sealing.data_key_with_partials(head, context, key, own_partials)[0]
        point = segment_partials[0].segment
        if point not in segment_keys:
            points_by_index = {partial.index: partial.point for partial in segment_partials[: key.threshold]}
            segment_keys[point] = combine_segment(point, key.point, points_by_index)
        data_key = segment_keys[point].data_key(context)
        if key_commitment(data_key, context) == head.key_commitment:
            return data_key
    raise ShortcutFailedError


def _open_record(
    chain_id: bytes, decryption_input: _DecryptionInput, segment_keys: dict[bytes, SegmentKey]
) -> Opened | Refused:
    record = decryption_input.record
    context = Context(chain_id, decryption_input.identifier, record.compartment, record.epoch, record.author)
    try:
        parsed = parse_anchored(decryption_input.envelope, context, record.anchor)
        data_key = _data_key(parsed.head, context, decryption_input, segment_keys)
        decrypted_record = sealing.open_parsed(parsed, context, data_key)
        evidence = (
            evidence_of(decryption_input.envelope, data_key) if decryption_input.with_evidence else None
        )
    except Refused as refusal:
        return refusal
    return Opened(
        decryption_input.identifier, decrypted_record.payload, decrypted_record.header, evidence=evidence
    )
