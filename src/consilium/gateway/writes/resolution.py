"""Resolve the references of a request's resources to other entries, to the sender's own ids, or by a search.

A reference that resolves to nothing stays as it is, because its target may arrive later or be on another server. Only
conditional references and references to the patient must resolve.

Source: FHIR R4 http.html#trules, references.html#logical.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from consilium.gateway.charts.assembly import IDENTIFIED
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.outcomes import ElementProblem, HttpError
from consilium.gateway.search.predicates import remove_escapes
from consilium.gateway.writes.errors import INVALID, REMEDIES, several_match
from consilium.gateway.writes.pending_writes import LEDGER_ID
from consilium.gateway.writes.references import FoundLink, links_in, rewritten
from consilium.gateway.writes.sender_ids import RELATIVE, identifier_names
from consilium.gateway.writes.steps import Existing, Step, element_path
from consilium.gateway.writes.store import FULL_URL, IDENTIFIER, OWN_ID, Name, NamedResource
from consilium.gateway.writes.targets import TargetFinder, parse_condition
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
        self.known: dict[Name, list[NamedResource]] = {}
        """The sender's stored names, as far as the request uses them."""
        self._searched: dict[tuple[str, bytes | None], Step | Existing] = {}
        self._entries: dict[str | Name, Step] = {}
        written = [one for one in steps if one.request.method != "DELETE"]
        for step in written:
            self._entries |= dict.fromkeys(identifier_names(step.kind, step.value), step)
            full_url = reference_names.normalise_reference(step.request.full_url)
            own = f"{step.kind}/{step.value['id']}" if "id" in step.value else None
            self._entries |= dict.fromkeys(filter(None, (reference_names.tail(full_url), own)), step)
        # The id in a request's URL takes precedence, because a server ignores the id of a created resource.
        self._entries |= {f"{one.kind}/{one.request.id}": one for one in written if one.request.id}
        self._entries |= {
            reference_names.normalise_reference(one.request.full_url): one
            for one in written
            if one.request.full_url
        }

    def names_used(self, steps: Sequence[Step]) -> set[Name]:
        """Find the steps' references, and return the sender's names that they may be. This is CPU-heavy."""
        for step in steps:
            step.links = links_in(step.value)
        names = {self._name(link.text) for step in steps for link in step.links}
        return {one for one in names if one is not None}

    def add_patient(self, step: Step) -> None:
        """Let references by ledger id find the entry that writes an account's Patient."""
        if step.patient is not None and step.id == step.patient.hex():
            self._entries[f"Patient/{step.id}"] = step

    async def resolve_subject(self, step: Step) -> bool:
        """Find a resource's patient. Return False if it names a patient whom only the pipeline can resolve."""
        is_resolved, people = True, {}
        for link in step.links:
            if not link.is_subject:
                continue
            target = await self._resolve(step, link)
            if target is not None and target.kind == "Patient":
                people[target.patient or target] = target
            elif target is None and (link.text.startswith(("?", "urn:")) or "Patient/" in link.text):
                is_resolved = False
        if len(people) > 1:
            raise _unresolved(
                step, "bundle.several_patients", f"{step.kind}.subject", "is about several patients"
            )
        for target in people.values():
            step.patient, step.subject = target.patient, target if isinstance(target, Step) else None
        step.is_shared = is_resolved and not people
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

    def _literal(self, step: Step, text: str) -> Step | Existing | None:
        plain = reference_names.normalise_reference(text)
        local = plain.removeprefix(f"{self._base}/")
        if (entry := self._entries.get(plain) or self._entries.get(local)) is not None:
            return entry
        name = self._name(text)
        known = [] if name is None else self.known.get(name, [])
        # A shared resource has a copy in each chart.
        found = next((one for one in known if one.patient == step.patient), next(iter(known), None))
        if found is not None:
            return Existing(found.name.kind, found.id, found.patient, found.address)
        kind, _, identifier = (reference_names.tail(plain) or "").partition("/")
        if kind == "Patient" and LEDGER_ID.fullmatch(identifier):
            return self._entries.get(f"Patient/{identifier}") or Existing(
                kind, identifier, bytes.fromhex(identifier)
            )
        return None

    def _name(self, text: str) -> Name | None:
        plain = reference_names.normalise_reference(text).removeprefix(f"{self._base}/")
        if (relative := RELATIVE.fullmatch(plain)) is not None:
            return Name(relative[1], OWN_ID, relative[2])
        tail = reference_names.tail(plain)
        return None if tail is None else Name(tail.partition("/")[0], FULL_URL, plain)

    async def _search(self, step: Step, link: FoundLink) -> Step | Existing | None:
        """Resolve a conditional or logical reference, which must match exactly one resource."""
        kind, _, query = link.text.removeprefix(f"{self._base}/").partition("?")
        given = parse_condition(query) if kind else []
        is_by_identifier = not kind or [name for name, _ in given] == ["identifier"]
        token = query if not kind else remove_escapes(given[0][1]) if is_by_identifier else ""
        kind = kind or "Patient"
        if kind in IDENTIFIED or reference_names.type_of(kind) is None:
            return None  # The chart resolves it if it has the target, which belongs to no patient.
        if (entry := self._entries.get(Name(kind, IDENTIFIER, token))) is not None:
            return entry
        if kind == "Patient" and token:
            step.names += [Name(kind, IDENTIFIER, token)] if link.is_subject else []
        key = (link.text, None if kind == "Patient" else step.patient)
        if key not in self._searched:
            found = await self._matches(step, kind, query, token)
            if len(found) > 1:
                raise several_match(element_path(step.request, link.path))
            if not found:
                code = "receiving.unknown_patient" if kind == "Patient" else "bundle.dangling_reference"
                raise _unresolved(step, code, link.path, f"matches no {kind}")
            self._searched[key] = found[0]
        return self._searched[key]

    async def _matches(self, step: Step, kind: str, query: str, token: str) -> list[Step | Existing]:
        requester = self._requester
        if kind == "Patient" and token:
            accounts = await self._finder.accounts_by_identifier(requester, token)
            if requester.patient is not None and accounts != {requester.patient}:
                raise Refused("gateway.denied")
            return [
                self._entries.get(f"Patient/{one.hex()}") or Existing(kind, one.hex(), one)
                for one in accounts
            ]
        return [
            Existing(kind, one.entry.id, one.patient, one.accepted.address if one.accepted else "")
            for one in await self._finder.matching(requester, kind, query, step.patient, self._base)
        ]

    def stored_form(self, step: Step) -> Mapping[str, Any]:
        """Return a resource with the references that its record must have."""
        own = sender_base(self._requester.sender)

        def stored(text: str) -> str | None:
            target = _final(step.targets.get(text))
            if target is None:
                return None
            is_recorded_now = isinstance(target, Step) and bool(target.record)
            if not target.address or (target.kind == "Patient" and not is_recorded_now):
                return _with_version(text, f"{target.kind}/{target.id}")
            plain = reference_names.normalise_reference(text)
            if target.address == f"{own}/{plain}" and base_in(step.address) == own:
                return None
            is_same = reference_names.normalise_reference(target.address) == plain
            return None if is_same else target.address

        return _with_references(step, stored)


def served_form(step: Step) -> Mapping[str, Any]:
    """Return a resource with the references that its chart will serve."""

    def served(text: str) -> str | None:
        target = _final(step.targets.get(text))
        return None if target is None or not target.id else f"{target.kind}/{target.id}"

    return _with_references(step, served)


def _with_references(step: Step, replacement: Callable[[str], str | None]) -> Mapping[str, Any]:
    """Return a step's resource with its resolved references replaced, or the same object if none changes."""
    changed = {text: new for text in step.targets if (new := replacement(text)) not in (None, text)}
    return rewritten(step.value, lambda link: changed.get(link.text)) if changed else step.value


def _final(target: Step | Existing | None) -> Step | Existing | None:
    return target.same_as or target if isinstance(target, Step) else target


def _with_version(text: str, reference: str) -> str:
    _, history, version = text.partition("/_history/")
    return f"{reference}{history}{version}"


def _unresolved(step: Step, code: str, path: str, reason: str) -> HttpError:
    return HttpError(
        code, "", INVALID, [ElementProblem(element_path(step.request, path), reason)], REMEDIES.get(code, "")
    )
