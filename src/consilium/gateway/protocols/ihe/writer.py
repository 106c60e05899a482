"""Apply the rules of the identity feed and of document submissions to the endpoint's writes.

Source: IHE PIXm, ITI-104; IHE MHD, ITI-65.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.ihe import identity_feed
from consilium.gateway.protocols.ihe.submissions import (
    checked_submission,
    is_submission,
    new_documents,
    submission_error,
)
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID, CurrentVersion
from consilium.gateway.protocols.writes.requests import Writer, WriteRequest, WriteResult
from consilium.gateway.protocols.writes.sender_ids import RELATIVE, SenderIds
from consilium.gateway.protocols.writes.steps import located_at
from consilium.gateway.protocols.writes.targets import TargetFinder, parse_condition
from consilium.gateway.protocols.writes.validation import require_valid, require_well_formed
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused

_SUPERSEDE: Final = [{"op": "replace", "path": "/status", "value": "superseded"}]


class ProfileWriter:
    """A `Writer` that passes every request on to `writer`, and adds what an IHE transaction requires."""

    def __init__(self, writer: Writer, ids: SenderIds, finder: TargetFinder, review: ReviewQueue) -> None:
        self._writer = writer
        self._ids = ids
        self._finder = finder
        self._review = review

    async def write(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteResult]:
        """Carry out all requests or none, and return their results. Raises Refused with an HTTP status."""
        if is_submission(requests):
            request_facts.report(transaction="ITI-65")
            results = await self._submit(requester, requests, base)
        else:
            if len(requests) == 1 and identity_feed.is_feed(requests[0]):
                request_facts.report(transaction="ITI-104")
            results = await self._writer.write(requester, requests, base)
        for request, result in zip(requests, results, strict=True):
            if request.kind == "Patient" and request.method == "PUT" and result.entry is not None:
                await self._hold_merges(requester, request, result.entry.patient, base)
        return results

    async def _hold_merges(
        self, requester: FhirRequester, request: WriteRequest, patient: bytes, base: str
    ) -> None:
        for survivor in identity_feed.survivors_of(request.value)[:1]:
            accounts = await self._accounts(requester, survivor, base)
            surviving_account = next(iter(accounts)) if len(accounts) == 1 else None
            await self._review.database.run(
                identity_feed.hold_merge,
                self._review,
                requester,
                request,
                patient,
                survivor,
                surviving_account,
            )

    async def _submit(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteResult]:
        for request in requests:
            with located_at(request):
                require_well_formed(requester, request)
        await require_valid(requests)
        checked_requests = await asyncio.to_thread(checked_submission, requests)
        # A source may build every submission from one template, with the same URNs and ids.
        checked_requests = [replace(checked_request, keeps_urn=False) for checked_request in checked_requests]
        supersede_requests = await self._replacements(requester, checked_requests, base)
        try:
            return (await self._writer.write(requester, [*checked_requests, *supersede_requests], base))[
                : len(requests)
            ]
        except HttpError as error:
            if error.code == "receiving.unknown_patient":
                error.kind = error.kind._replace(profile_code="XDSUnknownPatientId")
            raise

    async def _replacements(
        self, requester: FhirRequester, requests: Sequence[WriteRequest], base: str
    ) -> list[WriteRequest]:
        """Validate the documents that a submission replaces. Return a PATCH that marks each as superseded, unless the
        submission already updates it.
        """
        updated_ids = {
            request.id
            for request in requests
            if request.kind == "DocumentReference" and request.method != "POST"
        }
        supersede_requests = []
        for document in new_documents(requests):
            for relation_index, relation in enumerate(document.value.get("relatesTo", ())):
                if relation["code"] != "replaces":
                    continue
                document_id = _id_in(relation["target"], "DocumentReference", base)
                with located_at(document):
                    require_scope(requester, "u", "DocumentReference")
                    target = await self._target(requester, document_id)
                    patients = await self._subjects(requester, document, requests, base)
                    await self._require_replaceable(requester, document, relation_index, target, patients)
                if document_id not in updated_ids:
                    updated_ids.add(document_id)
                    patch = WriteRequest("PATCH", document.kind, document_id, patch=_SUPERSEDE)
                    supersede_requests.append(replace(patch, index=document.index))
        return supersede_requests

    async def _target(self, requester: FhirRequester, document_id: str) -> CurrentVersion | None:
        own_resource = await self._finder.own(requester, "DocumentReference", document_id)
        try:
            return await self._finder.by_id(requester, "DocumentReference", document_id, own_resource)
        except Refused as refusal:
            if refusal.code not in ("gateway.denied", "gateway.not_found"):
                raise
            return None

    async def _require_replaceable(
        self,
        requester: FhirRequester,
        document: WriteRequest,
        relation_index: int,
        target: CurrentVersion | None,
        patients: set[bytes],
    ) -> None:
        path = f"relatesTo[{relation_index}].target"
        if target is None or target.entry.deleted:
            raise submission_error("UnresolvedReferenceException", document, path, "is not a known document")
        if target.patient not in patients:
            raise submission_error(
                "XDSPatientIdDoesNotMatch", document, path, "is another patient's document"
            )
        if target.entry.resource.get("status") != "current":
            chart = await self._ids.writes.open(requester, target.patient)
            other_documents = [
                chart_entry
                for chart_entry in chart.of_types([document.kind])
                if chart_entry.id != target.entry.id
            ]
            is_retry = any(
                chart_entry.resource.get("masterIdentifier") == document.value["masterIdentifier"]
                for chart_entry in other_documents
            )
            if not is_retry:
                raise submission_error("XDSRegistryDeprecatedDocumentError", document, path, "is not current")

    async def _subjects(
        self, requester: FhirRequester, document: WriteRequest, requests: Sequence[WriteRequest], base: str
    ) -> set[bytes]:
        """Return the accounts that a document's subject can mean. The subject can be a Patient in the submission."""
        subject = document.value["subject"]
        patient_requests = [
            request
            for request in requests
            if request.kind == "Patient" and request.full_url == subject.get("reference")
        ]
        references = [
            {"reference": f"Patient/{request.id}", "identifier": request.value.get("identifier")}
            for request in patient_requests
        ]
        return set().union(
            *[await self._accounts(requester, reference, base) for reference in references or [subject]]
        )

    async def _accounts(
        self, requester: FhirRequester, reference: Mapping[str, Any], base: str
    ) -> set[bytes]:
        """Return the accounts that a literal, conditional or logical reference to a Patient can mean."""
        account = await self._ids.chart_id(requester, "Patient", _id_in(reference, "Patient", base))
        if LEDGER_ID.fullmatch(account):
            return {bytes.fromhex(account)}
        identifier_tokens = [
            f"{text(identifier.get('system'))}|{text(identifier.get('value'))}"
            for identifier in parts(reference.get("identifier"))
        ]
        condition = parse_condition(text(reference.get("reference")))
        identifier_tokens += [value for name, value in condition if name == "identifier"]
        return set().union(
            *[await self._finder.accounts_by_identifier(requester, token) for token in identifier_tokens]
        )


def _id_in(reference: Mapping[str, Any], resource_type: str, base: str) -> str:
    """Return the id in a reference to one of this endpoint's resources, or an empty string."""
    match = RELATIVE.fullmatch(text(reference.get("reference")).removeprefix(f"{base}/"))
    return match[2] if match is not None and match[1] == resource_type else ""
