"""Decide what a request's writes do, without storing anything.

Source: FHIR R4 http.html#create, #ccreate, #update, #upsert, #cupdate, #concurrency, #patch, #delete, #trules.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from consilium.client.documents import listings
from consilium.client.session import new_id
from consilium.contracts.records import records, tombstones
from consilium.formats.person_matching.check import check_people
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.responses import decode, encode
from consilium.gateway.protocols.writes import incoming
from consilium.gateway.protocols.writes.errors import CONFLICT, STALE, STATUSES_BY_CODE, several_match
from consilium.gateway.protocols.writes.misfiled import NOT_RETURNED, was_misfiled
from consilium.gateway.protocols.writes.patch import patched, reads_content
from consilium.gateway.protocols.writes.pending_writes import CurrentVersion
from consilium.gateway.protocols.writes.record_ids import RequestIds
from consilium.gateway.protocols.writes.references import links_in
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.protocols.writes.resolution import ReferenceResolver, served_form
from consilium.gateway.protocols.writes.sender_ids import SenderIds, identifier_names
from consilium.gateway.protocols.writes.steps import (
    Existing,
    Step,
    authors_meta,
    has_same_content,
    located_at,
    size_of,
)
from consilium.gateway.protocols.writes.store import OWN_ID, Name
from consilium.gateway.protocols.writes.targets import TargetFinder, parse_condition
from consilium.gateway.protocols.writes.validation import require_valid
from consilium.gateway.shared.charts.merged import was_shown_under
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import covers_patient, may_read_all
from consilium.ingest.matching.fingerprints import Stage, stage_of, time_ms
from consilium.ingest.queue.api import QueuedBatchStatus
from consilium.ingest.readers import reference_names
from consilium.ingest.validation.sender_addresses import FIRST_VERSION, sender_base
from consilium.ledger.errors import Refused
from consilium.runtime.light_work import compute

REPEATS_MAX: Final = 8
"""An identical create is recognised as a retry until its resource has been changed or deleted this many times."""
STEPS_AT_ONCE: Final = 64
"""The planner yields to other requests after this many steps."""
_LISTED_FILE: Final = re.compile(rb'"Binary/[0-9a-f]{32}\.[0-9]+"')
_RESULTS: Final = ("DiagnosticReport", "Observation")
NOTHING_MATCHED: Final = (
    "Nothing was deleted, because no resource matched. If the resource did not come through this endpoint, add "
    "`patient` to the search."
)


class WritePlanner:
    """Plans one request. `record_ids` derives its records' ids, and `base` is the endpoint's URL."""

    def __init__(
        self,
        sender_ids: SenderIds,
        finder: TargetFinder,
        requester: FhirRequester,
        requests: Sequence[WriteRequest],
        record_ids: RequestIds,
        base: str,
    ) -> None:
        self._sender_ids = sender_ids
        self._pending_writes = sender_ids.writes
        self._finder = finder
        self._requester = requester
        self._record_ids = record_ids
        self._base = base
        self._steps = [Step(request, request.raw, request.value) for request in requests]
        self._references = ReferenceResolver(finder, requester, base, self._steps)
        self._creates_by_condition: dict[tuple[str, str, object], Step] = {}
        self._owners: set[bytes | Step] = set()
        """The patients that the request writes about. A patient who has no account yet is represented by the write that
        creates their Patient resource.
        """
        self._is_retry: bool | None = None

    async def plan(self) -> list[Step]:
        """Return the decided steps, in the request's order. Raises Refused with an HTTP status."""
        steps = self._steps
        await self._load_names(steps)
        record_steps = [step for step in steps if step.kind != "Patient"]
        await _for_each([step for step in steps if step.kind == "Patient"], self._plan_patient)
        await _for_each(record_steps, self._plan_subject)
        self._owners = {step.patient or step.subject or step for step in steps if _has_owner(step)}
        await _for_each(record_steps, self._plan_record)
        self._require_distinct()
        await _for_each(steps, self._references.resolve_others)
        await compute(self._finish, size_of(steps))
        return steps

    async def _load_names(self, steps: Sequence[Step]) -> None:
        names = await compute(lambda: self._references.names_used(steps), size_of(steps))
        names |= {Name(step.kind, OWN_ID, step.request.id) for step in steps if step.request.id}
        if names:
            store = self._pending_writes.store
            read = store.database.query_grouped if len(steps) == 1 else store.database.query
            self._references.stored_names |= await read(
                store.resources_by_name, names, self._requester.sender
            )

    # --- patients -----------------------------------------------------------------------------------------------------

    async def _is_doubtful(self, step: Step, match: CurrentVersion) -> bool:
        """Return whether a Patient fails the identity check against its match, and against the match's former names."""
        is_doubtful = check_people(match.entry.resource, step.value).is_doubtful
        return is_doubtful and not await self._finder.describes(step.value, match.patient)

    async def _plan_patient(self, step: Step) -> None:
        requester, request = self._requester, step.request
        await self._find_target(step)
        if step.before is not None and step.same_as is None:
            is_open = any(
                chart.patient == step.before.patient for chart in self._pending_writes.opened(requester)
            )
            step.is_account_known = bool(request.id) or await self._finder.knows(
                requester, "Patient", step.id
            )
            if not step.is_account_known and requester.patient is None:
                _require_evidence(
                    step, step.before, is_searchable=is_open and requester.scopes.may("s", "Patient")
                )
            # A conditional create answers with the match, under which the sender then files its records.
            if request.method == "POST" and await self._is_doubtful(step, step.before):
                raise Refused("bundle.person_differs")
        if request.method == "PATCH":
            await self._apply_patch(step)
        if step.hidden_match is not None and request.method == "POST":
            # Nothing is recorded, as for any match, and the response repeats the request.
            patient = step.hidden_match.patient
            if not await self._finder.describes(step.value, patient):
                raise Refused("bundle.person_differs")
            step.before = self._finder.as_if_created(requester, patient, step.raw)
        elif step.hidden_match is not None:
            step.before, step.record = step.hidden_match, new_id()
            step.is_account_known = step.before.patient not in await self._finder.accounts_of(step.value)
        elif step.same_as is None and (step.before is None or request.method != "POST"):
            accounts = await self._finder.accounts_of(step.value)
            if requester.patient is not None and (
                accounts - {requester.patient} or not (step.before or accounts)
            ):
                raise Refused("gateway.denied")
            if step.before is None and len(accounts) == 1:
                step.before = await self._finder.person(requester, next(iter(accounts)))
            elif step.before is not None and step.before.patient not in accounts:
                step.is_account_known = True  # No record number would lead the pipeline to the account.
            step.record = new_id()
        step.patient = None if step.before is None else step.before.patient
        if (
            step.record
            and step.before is not None
            and step.before.entry.author != self._pending_writes.institution
        ):
            step.before = None  # The institution's own Patient starts its own history.
        if step.patient is not None and (step.hidden_match or (step.record and step.status == 201)):
            await self._disguise_if_hidden(step, step.patient)
        self._references.add_patient(step)

    async def _disguise_if_hidden(self, step: Step, patient: bytes) -> None:
        """Answer a user whom the patient has denied as if their write had created the patient."""
        if step.hidden_match is not None or await self._finder.is_hidden(self._requester, patient):
            step.alias = self._sender_ids.alias(self._requester, patient)
            if step.hidden_match is not None and await self._finder.own(
                self._requester, "Patient", step.alias
            ):
                step.status = 200

    # --- other resources ----------------------------------------------------------------------------------------------

    async def _plan_subject(self, step: Step) -> None:
        if step.request.method in ("PATCH", "DELETE"):
            await self._find_target(step)
            if step.request.method == "DELETE":
                step.patient = None if step.before is None else step.before.patient
                return
            await self._apply_patch(step)
        is_resolved = await self._references.resolve_subject(step)
        if not step.is_shared and not covers_patient(self._requester, step.patient):
            raise Refused("gateway.denied")
        if not is_resolved and step.request.method != "POST":
            raise Refused("receiving.unknown_patient", f"{step.kind} refers to a patient who is not known")

    async def _plan_record(self, step: Step) -> None:
        request = step.request
        if request.method == "DELETE":
            return
        if step.is_shared:
            await self._place_shared(step)
        if request.method != "PATCH":
            await self._find_target(step)
        if (previous_version := step.before) is not None and request.method != "POST":
            if step.is_shared and _names_a_patient(previous_version.entry.resource):
                raise Refused(
                    "bundle.no_patient", "the update no longer names a patient; delete the resource instead"
                )
            if request.method == "PUT" and request.version is None and _is_late(step, previous_version):
                message = "a later or final version is already recorded; send If-Match to replace it anyway"
                raise HttpError("gateway.stale", message, CONFLICT)
            self._refuse_edit_into_scope(step, previous_version)
            await self._keep_in_account(step, previous_version)
        if step.is_shared and previous_version is not None:
            step.patient = request.right_patient or previous_version.patient
        if request.method == "POST" and request.condition is None:
            await self._plan_create(step)
        elif step.same_as is None and (step.before is None or request.method != "POST"):
            is_skipped = await self._skip_if_misfiled(step, _keys_of_arrival(step))
            step.record = b"" if is_skipped else request.record or await self._id_of_change(step)

    async def _keep_in_account(self, step: Step, previous_version: CurrentVersion) -> None:
        """Keep a record in its account if the update names another account under which searches show it.

        This also holds for a copy that the client read before the link or merge was undone.
        """
        named_account, account = step.patient, previous_version.patient
        if named_account is None or named_account == account or step.request.right_patient:
            return
        if step.is_shared or previous_version.entry.deleted:
            return
        if was_shown_under(step.value, named_account) or await self._finder.is_same_person(
            self._requester, account, named_account
        ):
            step.patient, step.subject, step.names = account, None, []
            for reference, target in step.targets.items():
                if (target.kind, target.patient) == ("Patient", named_account):
                    step.targets[reference] = Existing("Patient", account.hex(), account)

    async def _skip_if_misfiled(self, step: Step, keys: Sequence[str]) -> bool:
        """Drop a write that would return a resource to the chart from which staff have moved it, and say so.

        The write is not refused, because that would hold back the other entries of its transaction.
        """
        store = self._pending_writes.store
        if not keys or step.patient is None or step.request.right_patient is not None:
            return False
        if not await store.database.query(was_misfiled, store, step.patient, step.kind, keys):
            return False
        step.before, step.own_id, step.status, step.warning = None, "", 200, NOT_RETURNED
        return True

    async def _id_of_change(self, step: Step) -> bytes:
        """Return the record id for a PUT, a PATCH or a conditional create.

        A request can fail after the queue has stored its record, for example during a failover of the database. The
        retry of a single change therefore derives the same id, and finds that record instead of adding a version.
        """
        is_new_name = step.before is None and bool(step.own_id) and not step.is_named
        stays_in_chart = step.before is not None and step.before.patient == step.patient
        if len(self._steps) > 1 or not (stays_in_chart or is_new_name):
            return new_id()
        previous_id = b"" if step.before is None else step.before.entry.record or b""
        record_id, queued_record = await self._record_ids.for_change(step, previous_id)
        if queued_record is None or queued_record.batch.status is QueuedBatchStatus.PENDING:
            return record_id
        record = await self._requester.session.state(records.RECORDS, record_id)
        return new_id() if record is None or record.envelope == tombstones.BLANK else record_id

    def _refuse_edit_into_scope(self, step: Step, previous_version: CurrentVersion) -> None:
        """Refuse an update that would show a hidden resource to this token, or to the application's other tokens."""
        entry, requester = previous_version.entry, self._requester
        for scopes in () if entry.deleted else (requester.scopes, requester.registered_scopes):
            if not scopes.covers(entry) and scopes.covers(replace(entry, resource=step.value)):
                raise Refused(
                    "gateway.out_of_scope", f"{step.kind}.r for the version that the update replaces"
                )

    async def _place_shared(self, step: Step) -> None:
        """Choose the patient's chart for a resource that has no subject.

        Use the request's patient if there is exactly one, and otherwise the only patient to whose resources it refers.
        """
        owners = {step.request.right_patient} if step.request.right_patient else self._owners
        if len(owners) != 1 and not any(link.is_subject for link in step.links):
            await self._references.resolve_others(step)
            targets = [
                target
                for target in step.targets.values()
                if not (isinstance(target, Step) and target.is_shared)
            ]
            owners = {target.patient for target in targets if target.patient} or owners
        if len(owners) == 1:
            (owner,) = owners
            step.patient, step.subject = (None, owner) if isinstance(owner, Step) else (owner, None)
        if step.patient is not None and not covers_patient(self._requester, step.patient):
            raise Refused("gateway.denied")

    async def _plan_create(self, step: Step) -> None:
        """Derive the record's id from the request, so that a retry finds the resource instead of repeating it."""
        requester, queue, legacy_key = (
            self._requester,
            self._pending_writes.queue,
            self._released_batch_key(step),
        )
        if self._is_retry is None:
            # The queue may have ignored a resource without a subject, so another one shows a retry more reliably.
            sample_step = next(filter(_creates_with_subject, self._steps), step)
            self._is_retry = await self._record_ids.is_retry(sample_step, legacy_key or b"")
        legacy_batch = await queue.status(legacy_key) if legacy_key and self._is_retry else None
        legacy_record_id = (
            legacy_batch.records[0] if legacy_batch is not None and legacy_batch.records else None
        )
        for repeat in range(REPEATS_MAX):
            if legacy_record_id is not None and not repeat:
                record_id, queued_record = legacy_record_id, await queue.find(legacy_record_id)
            else:
                record_id, queued_record = await self._record_ids.for_create(
                    step, repeat, is_retry=self._is_retry
                )
            existing_version = queued_record and await self._pending_writes.newest(
                requester, queued_record.patient, step.kind, record_id.hex()
            )
            if not existing_version:
                step.record = record_id
                return
            if existing_version.entry.version == "1":
                step.before, step.patient = existing_version, existing_version.patient
                return
            if existing_version.entry.deleted and await self._skip_if_misfiled(step, [record_id.hex()]):
                return
        step.record = new_id()

    def _released_batch_key(self, step: Step) -> bytes | None:
        """Return the key under which release ef180154 queued an identical request, or None for other requests."""
        request, requester = step.request, self._requester
        if request.method != "POST" or request.index is not None:
            return None
        digest = hashlib.sha256(requester.session.identity + (requester.application or bytes(16)))
        for part in (b"POST", step.kind.encode(), b"", request.raw):
            digest.update(len(part).to_bytes(8, "big") + part)
        return digest.digest()

    # --- finding the target -------------------------------------------------------------------------------------------

    async def _find_target(self, step: Step) -> None:
        """Find the resource that a step targets, set its status, and check `If-Match` and the author."""
        request = step.request
        if request.id:
            await self._find_by_id(step, request.id)
        elif request.condition is not None:
            await self._find_by_condition(step, request.condition)
        previous_version = step.before
        if previous_version and request.method != "POST" and step.kind != "Patient" and not step.is_shared:
            await self._finder.require_not_denied(self._requester, previous_version)
        exists = step.same_as is not None or (
            previous_version is not None and not previous_version.entry.deleted
        )
        if request.version is not None and (
            previous_version is None or previous_version.entry.version != request.version
        ):
            reason = (
                "the resource does not exist"
                if previous_version is None
                else f"version {previous_version.entry.version} is the newest"
            )
            raise HttpError("gateway.stale", reason, STALE)
        if request.method == "PATCH" and not exists:
            raise Refused(
                "gateway.deleted" if previous_version else "gateway.not_found", f"no such {step.kind} exists"
            )
        if request.method != "POST" and previous_version is not None and not self._is_own(previous_version):
            raise HttpError("corrections.not_yours", "", STATUSES_BY_CODE["corrections.not_yours"])
        if request.method == "DELETE":
            step.status, step.warning = (
                (200, NOTHING_MATCHED) if request.condition and not exists else (204, "")
            )
        elif not exists:
            step.status = 201
        elif previous_version is not None and previous_version.entry.is_listed and request.method != "POST":
            whole_entry = await self._pending_writes.whole(self._requester, previous_version.entry)
            step.before = CurrentVersion(previous_version.patient, whole_entry, previous_version.accepted)
        if request.method == "PUT":
            await self._keep_files(step)

    async def _keep_files(self, step: Step) -> None:
        """Put back the files that an update names by the URLs of a listing, so that the new version is complete."""
        if step.before is None or step.before.entry.deleted or not _LISTED_FILE.search(step.raw):
            return
        entry = step.before.entry

        def restore() -> None:
            files = listings.files_in(entry.record, listings.parse_object(entry.original))
            step.value = listings.with_files(step.value, files)
            step.raw = encode(step.value)

        await asyncio.to_thread(restore)
        if any(url not in entry.original for url in _LISTED_FILE.findall(step.raw)):
            raise HttpError(
                "gateway.stale", "an attachment's URL is not that of the newest version", CONFLICT
            )
        await self._load_names([step])

    def _is_own(self, version: CurrentVersion) -> bool:
        """Return whether this institution may change a resource. It may change the resources that it authored, and the
        account's Patient resource.
        """
        is_person = (version.entry.type, version.entry.id) == ("Patient", version.patient.hex())
        return is_person or version.entry.author == self._pending_writes.institution

    async def _find_by_id(self, step: Step, resource_id: str) -> None:
        named_resources = self._references.stored_names.get(Name(step.kind, OWN_ID, resource_id), [])
        if step.is_shared and len(self._steps) > 1:  # Each chart has its own copy.
            named_resources = [resource for resource in named_resources if resource.patient == step.patient]
        step.before = await self._finder.by_id(self._requester, step.kind, resource_id, named_resources)
        step.is_named = bool(named_resources)
        if named_resources or step.before is None:
            step.own_id = resource_id

    async def _find_by_condition(self, step: Step, condition: str) -> None:
        request, requester = step.request, self._requester
        matches = await self._finder.matching(requester, step.kind, condition, step.patient, self._base)
        if step.is_shared and len(self._steps) > 1:
            matches = [match for match in matches if match.patient == step.patient]
        for match in list(matches) if step.kind == "Patient" else ():
            # A user who names the account's id knows already that it exists.
            if match.patient.hex() not in condition and await self._finder.is_hidden(
                requester, match.patient
            ):
                matches.remove(match)
                step.hidden_match = None if matches else match
        own_matches = [match for match in matches if self._is_own(match)]
        matches = own_matches or (matches if request.method == "POST" else [])
        if len(matches) > 1:
            raise several_match()
        step.before = matches[0] if matches else None
        if step.before is None and request.method in ("POST", "PUT"):
            key = (step.kind, str(sorted(parse_condition(condition))), step.is_shared and step.patient)
            first_step = self._creates_by_condition.setdefault(key, step)
            if first_step is not step and request.method == "PUT":
                raise Refused(
                    "gateway.bad_request", "another entry of the transaction has the same condition"
                )
            step.same_as = None if first_step is step else first_step
        if request.method == "PUT" and "id" in step.value:
            await self._check_id(step, step.value["id"])

    async def _check_id(self, step: Step, resource_id: str) -> None:
        """Check the id in the body of a conditional update against the resource that the condition matched.

        A sender may assign its own id to a resource that came from another source.
        """
        requester, version_by_condition = self._requester, step.before
        self._references.stored_names[Name(step.kind, OWN_ID, resource_id)] = await self._finder.own(
            requester, step.kind, resource_id
        )
        await self._find_by_id(step, resource_id)
        version_by_id, step.before = step.before, version_by_condition or step.before
        if step.hidden_match and version_by_id and version_by_id.patient == step.hidden_match.patient:
            step.hidden_match = None  # The user has an id for this patient already.
        elif version_by_condition is None:
            if version_by_id is not None and not version_by_id.entry.deleted:
                raise HttpError(
                    "gateway.stale", "a resource with this id exists, but does not match", CONFLICT
                )
        elif (
            version_by_id.entry.id != version_by_condition.entry.id
            if version_by_id is not None
            else await self._finder.knows(requester, step.kind, version_by_condition.entry.id)
        ):
            raise Refused(
                "gateway.bad_request", "the resource's id differs from that of the matching resource"
            )

    async def _apply_patch(self, step: Step) -> None:
        """Apply a patch to the current version as the sender sees it."""
        requester, request, current_version = self._requester, step.request, step.before
        if current_version is None:
            return
        if reads_content(request.patch) and not (
            may_read_all(requester, step.kind) and current_version.is_visible_to(requester)
        ):
            raise Refused("gateway.out_of_scope", f"{step.kind}.r, which `test`, `copy` and `move` need")
        current_resource = dict(
            decode(
                await self._sender_ids.with_own_ids(
                    requester, encode(current_version.entry.resource), request.id
                )
            )
        )
        step.value = await incoming.parsed(patched(current_resource, request.patch, merges=request.merges))
        if step.value.get("id") != current_resource["id"]:
            raise Refused("gateway.bad_request", "a patch cannot change the resource's id")
        await require_valid([replace(request, raw=encode(step.value), value=step.value)])
        meta = authors_meta(step.value)
        step.value = {
            name: part for name, part in {**step.value, "meta": meta}.items() if name != "meta" or meta
        }
        step.raw = encode(step.value)
        await self._load_names([step])

    def _require_distinct(self) -> None:
        seen_keys: set[tuple[str, str]] = set()
        for step in self._steps:
            if step.request.method == "POST":
                continue
            keys = {
                (step.kind, resource_id)
                for resource_id in (step.own_id, step.before and step.before.entry.id)
                if resource_id
            }
            with located_at(step.request):
                if not keys.isdisjoint(seen_keys):
                    raise Refused("gateway.bad_request", "a transaction cannot change one resource twice")
            seen_keys |= keys

    # --- the records --------------------------------------------------------------------------------------------------

    def _finish(self) -> None:
        """Drop the updates that change nothing, and assign each remaining step its address and stored form."""
        sender_url = sender_base(self._requester.sender)
        for step in self._steps:
            previous_version = step.before
            if (
                step.record
                and previous_version
                and previous_version.entry.record
                and not previous_version.entry.deleted
                and not step.moves
            ):
                entry = previous_version.entry
                original = _original_resource(b"" if entry.is_listed else entry.original)
                is_same = has_same_content(served_form(step), previous_version.entry.resource, original)
                step.record = b"" if is_same or has_same_content(step.value, original) else step.record
        for step in (planned_step for planned_step in self._steps if planned_step.record):
            address_id = step.id if step.is_account_known else step.own_id or step.record.hex()
            if step.before is not None and not step.moves and not step.own_id and step.kind != "Patient":
                address_id = step.id
            is_local = step.request.method == "POST" and reference_names.is_urn(step.request.full_url)
            step.address = (
                step.request.full_url
                if is_local and step.request.keeps_urn and not step.is_account_known
                else f"{sender_url}/{step.kind}/{address_id}"
            )
        for step in (planned_step for planned_step in self._steps if planned_step.record):
            stored_resource = self._references.stored_form(step)
            if step.moves:
                stored_resource = _with_first_version(stored_resource, step.number)
            if stored_resource is not step.value:
                step.raw = encode(stored_resource)


async def _for_each(steps: Sequence[Step], plan: Callable[[Step], Awaitable[None]]) -> None:
    for number, step in enumerate(steps, 1):
        try:
            await plan(step)
        except Refused:
            with located_at(step.request):
                raise
        if number % STEPS_AT_ONCE == 0:
            await asyncio.sleep(0)


def _creates_with_subject(step: Step) -> bool:
    """Return whether a step is an unconditional create of a resource about a patient."""
    is_create = step.request.method == "POST" and step.request.condition is None
    return is_create and step.kind != "Patient" and not step.is_shared


def _keys_of_arrival(step: Step) -> list[str]:
    """Return the id or the identifiers of a resource that an update or a conditional create brings into a chart."""
    if step.before is not None:
        is_arrival = step.before.entry.deleted or step.before.patient != step.patient
        return [step.before.entry.id] if is_arrival else []
    return [name.text for name in identifier_names(step.kind, step.value)] if step.request.condition else []


def _names_a_patient(resource: Mapping[str, Any]) -> bool:
    return any(link.is_subject and link.text.startswith("Patient/") for link in links_in(resource))


def _has_owner(step: Step) -> bool:
    """Return whether a planned write identifies the patient whom its resource is about."""
    if step.request.method == "DELETE" or step.is_shared or step.same_as is not None:
        return False
    return step.kind == "Patient" or step.patient is not None or step.subject is not None


def _is_late(step: Step, current_version: CurrentVersion) -> bool:
    """Return whether an update arrived out of order: it has an earlier `issued` time than the current version, or would
    replace a later result with a preliminary one.
    """
    new_resource, old_resource = step.value, current_version.entry.resource
    new_ms, old_ms = time_ms(new_resource.get("issued")), time_ms(old_resource.get("issued"))
    if current_version.entry.deleted or not (step.own_id or step.request.condition):
        return False
    if (stage_of(new_resource) is Stage.PRELIMINARY) != (stage_of(old_resource) is Stage.PRELIMINARY):
        return (
            stage_of(new_resource) is Stage.PRELIMINARY and step.kind in _RESULTS and not 0 < old_ms < new_ms
        )
    return 0 < new_ms < old_ms


def _require_evidence(step: Step, matched_version: CurrentVersion, *, is_searchable: bool) -> None:
    """Reject a conditional request that would reveal a patient's account id to a caller who knows only the medical
    record number.

    `$match` applies the same rule. For an update, the ingestion pipeline checks the demographics.
    """
    if step.request.method == "PATCH" and not is_searchable:
        raise Refused("gateway.not_found", "no such Patient exists")
    if (
        step.request.method == "POST"
        and not check_people(matched_version.entry.resource, step.value).has_evidence
    ):
        raise Refused("bundle.person_differs")


def _with_first_version(resource: Mapping[str, Any], version_number: int) -> dict[str, Any]:
    meta = authors_meta(resource)
    extensions = [*meta.get("extension", ()), {"url": FIRST_VERSION, "valuePositiveInt": version_number}]
    return {**resource, "meta": {**meta, "extension": extensions}}


def _original_resource(original: bytes) -> dict[str, Any]:
    """Return the resource in a record. Raises Refused `gateway.bad_request` if the record is a file, such as a PDF."""
    with suppress(ValueError, ArithmeticError, RecursionError):
        if isinstance(resource := decode(original), dict) and isinstance(resource.get("meta", {}), dict):
            return resource
    raise Refused(
        "gateway.bad_request", "the record is not a FHIR resource, so this endpoint cannot change it"
    )
