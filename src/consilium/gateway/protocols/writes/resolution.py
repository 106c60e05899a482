"""Resolve the references of a request's resources to other entries, to the sender's own ids, or by a search.

A reference that resolves to nothing stays as it is, because its target may arrive later or be on another server. Only
conditional references and references to the patient must resolve.

A sender must give each entry of a transaction a new `urn:uuid:`. If it reuses one, a reference in an export can point
to the wrong record.

Source: FHIR R4 http.html#trules, references.html#logical.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from consilium.gateway.protocols.rest.outcomes import ElementProblem, HttpError
from consilium.gateway.protocols.search.predicates import remove_escapes
from consilium.gateway.protocols.writes.errors import INVALID, REMEDIES, several_match
from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID
from consilium.gateway.protocols.writes.references import FoundLink, links_in, rewritten
from consilium.gateway.protocols.writes.sender_ids import RELATIVE, identifier_names
from consilium.gateway.protocols.writes.steps import Existing, Step, element_path
from consilium.gateway.protocols.writes.store import FULL_URL, IDENTIFIER, OWN_ID, Name, NamedResource
from consilium.gateway.protocols.writes.targets import TargetFinder, parse_condition
from consilium.gateway.shared.charts.assembly import IDENTIFIED
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.readers import reference_names
from consilium.ingest.validation.sender_addresses import base_in, sender_base
from consilium.ledger.errors import Refused


class ReferenceResolver:
    """Resolves the references of one request. `base` is the endpoint's URL."""

    def __init__(
        self, finder: TargetFinder, requester: FhirRequester, base: str, steps: Sequence[Step]
    ) -> None:
        self._finder = finder
        self._requester = requester
        self._base = base
        self.stored_names: dict[Name, list[NamedResource]] = {}
        """The stored resources for each sender-assigned id, identifier or full URL that the request uses."""
        self._searched: dict[tuple[str, bytes | None], Step | Existing] = {}
        self._entries: dict[str | Name, Step] = {}
        writing_steps = [
            candidate_step for candidate_step in steps if candidate_step.request.method != "DELETE"
        ]
        for step in writing_steps:
            self._entries |= dict.fromkeys(identifier_names(step.kind, step.value), step)
            full_url = reference_names.normalise_reference(step.request.full_url)
            relative_reference = f"{step.kind}/{step.value['id']}" if "id" in step.value else None
            self._entries |= dict.fromkeys(
                filter(None, (reference_names.tail(full_url), relative_reference)), step
            )
        # The id in a request's URL takes precedence, because a server ignores the id of a created resource.
        self._entries |= {
            f"{candidate_step.kind}/{candidate_step.request.id}": candidate_step
            for candidate_step in writing_steps
            if candidate_step.request.id
        }
        self._entries |= {
            reference_names.normalise_reference(candidate_step.request.full_url): candidate_step
            for candidate_step in writing_steps
            if candidate_step.request.full_url
        }

    def names_used(self, steps: Sequence[Step]) -> set[Name]:
        """Find the references in the writes, and return the sender-assigned ids, identifiers and full URLs that they
        may refer to. This is CPU-heavy.
        """
        for step in steps:
            step.links = links_in(step.value)
        names = map(self._name, {link.text for step in steps for link in step.links})
        return {name for name in names if name is not None}

    def add_patient(self, step: Step) -> None:
        """Register the step that writes an account's Patient, so that references by ledger id resolve to it."""
        if step.patient is not None and step.id == step.patient.hex():
            self._entries[f"Patient/{step.id}"] = step

    async def resolve_subject(self, step: Step) -> bool:
        """Find a resource's patient. Return False if it names a patient whom only the pipeline can resolve."""
        is_resolved, patient_targets = True, {}
        for link in step.links:
            if not link.is_subject:
                continue
            target = await self._resolve(step, link)
            if target is not None and target.kind == "Patient":
                patient_targets[target.patient or target] = target
            elif target is None and (link.text.startswith(("?", "urn:")) or "Patient/" in link.text):
                is_resolved = False
        if len(patient_targets) > 1:
            raise _unresolved(
                step, "bundle.several_patients", f"{step.kind}.subject", "is about several patients"
            )
        for target in patient_targets.values():
            step.patient, step.subject = target.patient, target if isinstance(target, Step) else None
        step.is_shared = is_resolved and not patient_targets
        return is_resolved

    async def resolve_others(self, step: Step) -> None:
        """Resolve a resource's remaining references."""
        for link in step.links:
            if link.text not in step.targets:
                await self._resolve(step, link)

    async def _resolve(self, step: Step, link: FoundLink) -> Step | Existing | None:
        if "?" in link.text and "://" not in link.text.removeprefix(self._base).partition("?")[0]:
            target = await self._search(step, link)
        else:
            target = self._literal(step, link.text)
        if target is not None:
            step.targets[link.text] = target
        return target

    def _literal(self, step: Step, reference_text: str) -> Step | Existing | None:
        reference = reference_names.normalise_reference(reference_text)
        relative_reference = reference.removeprefix(f"{self._base}/")
        if (target_step := self._entries.get(reference) or self._entries.get(relative_reference)) is not None:
            return target_step
        name = self._name(reference_text)
        named_resources = [] if name is None else self.stored_names.get(name, [])
        # A shared resource has a copy in each chart.
        named_resource = next(
            (resource for resource in named_resources if resource.patient == step.patient),
            next(iter(named_resources), None),
        )
        if named_resource is not None:
            return Existing(
                named_resource.name.kind, named_resource.id, named_resource.patient, named_resource.address
            )
        resource_type, _, identifier = (reference_names.tail(reference) or "").partition("/")
        if resource_type == "Patient" and LEDGER_ID.fullmatch(identifier):
            return self._entries.get(f"Patient/{identifier}") or Existing(
                resource_type, identifier, bytes.fromhex(identifier)
            )
        return None

    def _name(self, reference_text: str) -> Name | None:
        reference = reference_names.normalise_reference(reference_text).removeprefix(f"{self._base}/")
        if (relative_match := RELATIVE.fullmatch(reference)) is not None:
            return Name(relative_match[1], OWN_ID, relative_match[2])
        tail = reference_names.tail(reference)
        return None if tail is None else Name(tail.partition("/")[0], FULL_URL, reference)

    async def _search(self, step: Step, link: FoundLink) -> Step | Existing | None:
        """Resolve a conditional or logical reference, which must match exactly one resource."""
        resource_type, _, query = link.text.removeprefix(f"{self._base}/").partition("?")
        query_pairs = parse_condition(query) if resource_type else []
        is_by_identifier = not resource_type or [name for name, _ in query_pairs] == ["identifier"]
        token = query if not resource_type else remove_escapes(query_pairs[0][1]) if is_by_identifier else ""
        resource_type = resource_type or "Patient"
        if resource_type in IDENTIFIED or reference_names.type_of(resource_type) is None:
            return None  # The chart resolves it if it has the target, which belongs to no patient.
        if (target_step := self._entries.get(Name(resource_type, IDENTIFIER, token))) is not None:
            return target_step
        if resource_type == "Patient" and token:
            step.names += [Name(resource_type, IDENTIFIER, token)] if link.is_subject else []
        key = (link.text, None if resource_type == "Patient" else step.patient)
        if key not in self._searched:
            matches = await self._matches(step, resource_type, query, token)
            if len(matches) > 1:
                raise several_match(element_path(step.request, link.path))
            if not matches:
                code = (
                    "receiving.unknown_patient" if resource_type == "Patient" else "bundle.dangling_reference"
                )
                raise _unresolved(step, code, link.path, f"matches no {resource_type}")
            self._searched[key] = matches[0]
        target = self._searched[key]
        is_stored_patient = isinstance(target, Existing) and resource_type == "Patient"
        if is_stored_patient and link.is_subject and target.patient and target.id not in link.text:
            step.names += await self._finder.alias_if_hidden(self._requester, target.patient)
        return target

    async def _matches(self, step: Step, resource_type: str, query: str, token: str) -> list[Step | Existing]:
        requester = self._requester
        if resource_type == "Patient" and token:
            accounts = await self._finder.accounts_by_identifier(requester, token)
            if requester.patient is not None and accounts != {requester.patient}:
                raise Refused("gateway.denied")
            return [
                self._entries.get(f"Patient/{account.hex()}")
                or Existing(resource_type, account.hex(), account)
                for account in accounts
            ]
        return [
            Existing(
                resource_type,
                version.entry.id,
                version.patient,
                version.accepted.address if version.accepted else "",
            )
            for version in await self._finder.matching(
                requester, resource_type, query, step.patient, self._base
            )
        ]

    def stored_form(self, step: Step) -> Mapping[str, Any]:
        """Return the resource as it will be stored, with each resolved reference rewritten to its target's stored
        address.
        """
        sender_url = sender_base(self._requester.sender)

        def stored_reference(reference_text: str) -> str | None:
            target = _final(step.targets.get(reference_text))
            if target is None or not (target.id or target.kind == "Patient"):
                return None
            is_recorded_now = isinstance(target, Step) and bool(target.record)
            if not target.address or (target.kind == "Patient" and not is_recorded_now):
                return _with_version(reference_text, f"{target.kind}/{target.id}")
            reference = reference_names.normalise_reference(reference_text)
            if target.address == f"{sender_url}/{reference}" and base_in(step.address) == sender_url:
                return None
            is_same = reference_names.normalise_reference(target.address) == reference
            return None if is_same else target.address

        return _with_references(step, stored_reference)


def served_form(step: Step) -> Mapping[str, Any]:
    """Return the resource as reads will return it, with each resolved reference rewritten to `Type/id` in the chart."""

    def served_reference(reference_text: str) -> str | None:
        target = _final(step.targets.get(reference_text))
        return None if target is None or not target.id else f"{target.kind}/{target.id}"

    return _with_references(step, served_reference)


def _with_references(step: Step, replacement: Callable[[str], str | None]) -> Mapping[str, Any]:
    """Return a step's resource with its resolved references replaced, or the same object if none changes."""
    replacements = {
        reference_text: new_text
        for reference_text in step.targets
        if (new_text := replacement(reference_text)) is not None and new_text != reference_text
    }
    return rewritten(step.value, step.links, replacements) if replacements else step.value


def _final(target: Step | Existing | None) -> Step | Existing | None:
    return target.same_as or target if isinstance(target, Step) else target


def _with_version(original_reference: str, reference: str) -> str:
    _, history, version = original_reference.partition("/_history/")
    return f"{reference}{history}{version}"


def _unresolved(step: Step, code: str, path: str, reason: str) -> HttpError:
    return HttpError(
        code, "", INVALID, [ElementProblem(element_path(step.request, path), reason)], REMEDIES.get(code, "")
    )
