"""Let each sender see resources under the ids that it has assigned.

A chart has one id for each resource. A sender's requests are translated to those ids, and its responses are translated
back. Other clients never see the sender's ids.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.values import parts
from consilium.gateway.protocols.rest.senders import TranslatedSearch
from consilium.gateway.protocols.search.parameters import parameters
from consilium.gateway.protocols.search.predicates import remove_escapes, split
from consilium.gateway.protocols.search.query import PARAMETERS_MAX, VALUES_MAX
from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID, PendingWrites
from consilium.gateway.protocols.writes.store import IDENTIFIER, OWN_ID, Name, NamedResource
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import covers_patient

RELATIVE: Final = re.compile(r"([A-Z][A-Za-z]{1,63})/([A-Za-z0-9.-]{1,64})(/_history/[A-Za-z0-9.-]{1,64})?")
HEAVY_BYTES: Final = 256 * 1024
GROUPED_NAMES_MAX: Final = 8
"""A lookup of more names gets its own thread, so that it does not delay other requests' lookups."""
_ALIAS_CHARS: Final = 20
_SERVED_ID: Final = re.compile(
    rb'(?:"resourceType":"([A-Za-z]+)","id":"'
    rb'|"(?:reference|fullUrl|location|url)"\s*:\s*"(?:[^"\\]{0,300}/)?([A-Z][A-Za-z]+)/)'
    rb'([0-9a-f]{32})(?=(?:/_history/[0-9]+)?")'
)
"""Matches an id in a response. It cannot match inside a string, in which the quotes would be escaped."""
_OF_PATIENT: Final = re.compile(r"(?:patient|subject|beneficiary)(?::Patient)?[.:]identifier")


class SenderIds:
    """Implements `rest.senders.SenderView`."""

    def __init__(self, pending_writes: PendingWrites) -> None:
        self.writes: Final = pending_writes
        self._store = pending_writes.store
        self._database = pending_writes.store.database

    async def has_own_ids(self, requester: FhirRequester) -> bool:
        """Return whether the sending system has assigned its own id to any resource."""
        return await self._database.query_shared(self._store.has_names, requester.sender, OWN_ID)

    def alias(self, requester: FhirRequester, patient: bytes) -> str:
        """Return the id under which a user sees a patient who has denied them. It looks like a new patient's id."""
        prefix = self._database.lookup("writes.alias", requester.session.identity, patient).hex()[
            :_ALIAS_CHARS
        ]
        return self._with_check_digits(prefix)

    def _with_check_digits(self, prefix: str) -> str:
        return (prefix + self._database.lookup("writes.alias check", prefix).hex())[:32]

    def _is_other_users_alias(self, requester: FhirRequester, resource: NamedResource) -> bool:
        own_id = resource.name.text
        is_alias = resource.name.kind == "Patient" and own_id == self._with_check_digits(
            own_id[:_ALIAS_CHARS]
        )
        return is_alias and own_id != self.alias(requester, resource.patient)

    async def chart_id(self, requester: FhirRequester, resource_type: str, identifier: str) -> str:
        """Return the chart's id for one of the sender's own ids. Any other id is returned unchanged."""
        name = Name(resource_type, OWN_ID, identifier)
        resources_by_name = await self._database.query_grouped(
            self._store.resources_by_name, [name], requester.sender
        )
        return next(
            (
                resource.id
                for resource in resources_by_name.get(name, ())
                if covers_patient(requester, resource.patient)
            ),
            identifier,
        )

    async def translate_search(
        self, requester: FhirRequester, resource_type: str, query_pairs: Sequence[tuple[str, str]], base: str
    ) -> TranslatedSearch:
        """Replace the sender's own ids in search parameters, and find the patients of its ids and identifiers."""
        if (
            len(query_pairs) > PARAMETERS_MAX
            or sum(value.count(",") for _, value in query_pairs) > VALUES_MAX
        ):
            return TranslatedSearch(list(query_pairs))  # The parser rejects it.
        query_pairs = [_with_ledger_id(name, value) for name, value in query_pairs]
        names_by_value = {
            (name, search_value): list(_names_in(resource_type, name, search_value.removeprefix(f"{base}/")))
            for name, value in query_pairs
            for search_value in split(value, ",")
        }
        names_to_look_up = {
            candidate_name for value_names in names_by_value.values() for candidate_name in value_names
        }
        form = OWN_ID if all(name.form == OWN_ID for name in names_to_look_up) else None
        if not names_to_look_up or not await self._database.query_shared(
            self._store.has_names, requester.sender, form
        ):
            return TranslatedSearch(list(query_pairs))
        read = (
            self._database.query_grouped
            if len(names_to_look_up) <= GROUPED_NAMES_MAX
            else self._database.query
        )
        resources_by_name = await read(self._store.resources_by_name, names_to_look_up, requester.sender)
        patients: dict[bytes, None] = {}
        translated_pairs = []
        for name, value in query_pairs:
            translated_values = []
            for search_value in split(value, ","):
                resources = [
                    resource
                    for value_name in names_by_value[name, search_value]
                    for resource in resources_by_name.get(value_name, ())
                ]
                resources = [
                    resource for resource in resources if covers_patient(requester, resource.patient)
                ]
                patients |= dict.fromkeys(resource.patient for resource in resources)
                own_resources = [resource for resource in resources if resource.name.form == OWN_ID]
                needs_type_prefix = name.rpartition(".")[2] != "_id"
                translated_values += [
                    f"{resource.name.kind}/{resource.id}" if needs_type_prefix else resource.id
                    for resource in own_resources
                ] or [search_value]
            translated_pairs.append((name, ",".join(translated_values)))
        is_by_name = any(
            name in ("_id", "identifier") or _OF_PATIENT.fullmatch(name) for name, _ in query_pairs
        )
        return TranslatedSearch(translated_pairs, list(patients), is_by_name)

    async def with_own_ids(self, requester: FhirRequester, body: bytes, url: str) -> bytes:
        """Put the sender's own ids into a JSON response, except for the ids that the request's `url` contains."""

        def find_served_ids() -> set[tuple[str, str]]:
            served_keys = {
                ((resource_type or referenced_type).decode(), id_.decode())
                for resource_type, referenced_type, id_ in _SERVED_ID.findall(body)
            }
            return {key for key in served_keys if key[1] not in url}

        is_heavy = len(body) >= HEAVY_BYTES
        served_ids = await asyncio.to_thread(find_served_ids) if is_heavy else find_served_ids()
        read = self._database.query_grouped if len(served_ids) <= GROUPED_NAMES_MAX else self._database.query
        names = await read(self._store.names_of, requester.sender, served_ids, OWN_ID) if served_ids else []
        # If a sender has several ids for one patient, the one in the URL or else the newest applies.
        url_segments = set(re.split(r"[^A-Za-z0-9.-]", url))
        sorted_names = sorted(
            names, key=lambda resource: (resource.name.text in url_segments, resource.at_ms)
        )
        own_ids = {
            (resource.name.kind.encode(), resource.id.encode()): resource.name.text.encode()
            for resource in sorted_names
            if resource.name.form == OWN_ID and not self._is_other_users_alias(requester, resource)
        }

        def renamed(match: re.Match[bytes]) -> bytes:
            return match[0].removesuffix(match[3]) + own_ids.get((match[1] or match[2], match[3]), match[3])

        if not own_ids:
            return body
        return (
            await asyncio.to_thread(_SERVED_ID.sub, renamed, body)
            if is_heavy
            else _SERVED_ID.sub(renamed, body)
        )


def identifier_names(resource_type: str, resource: Mapping[str, Any]) -> list[Name]:
    """Return the tokens by which a search finds a resource's identifiers: `system|value`, and the value alone."""
    names = [
        Name(resource_type, IDENTIFIER, token)
        for identifier in parts(resource.get("identifier"))
        if isinstance(identifier.get("value"), str)
        for token in (f"{identifier.get('system', '')}|{identifier['value']}", identifier["value"])
    ]
    return list(dict.fromkeys(names))


def _with_ledger_id(parameter: str, value: str) -> tuple[str, str]:
    """Replace a chain to a patient's ledger id with a reference, because a stored Patient lacks that identifier."""
    system, _, account = value.partition("|")
    is_chain = _OF_PATIENT.fullmatch(parameter) and parameter.endswith(".identifier")
    if is_chain and system == IDENTITY_SYSTEM and LEDGER_ID.fullmatch(account):
        return parameter.removesuffix(".identifier").removesuffix(":Patient"), f"Patient/{account}"
    return parameter, value


def _names_in(resource_type: str, parameter: str, value: str) -> Iterator[Name]:
    """Yield the sender-assigned ids and identifiers that a search value may refer to."""
    if parameter == "identifier" or _OF_PATIENT.fullmatch(parameter):
        yield Name(
            resource_type if parameter == "identifier" else "Patient", IDENTIFIER, remove_escapes(value)
        )
        return
    if parameter == "_id":
        yield Name(resource_type, OWN_ID, value)
        return
    base_name, _, modifier = parameter.removesuffix("._id").partition(":")
    definition = parameters(resource_type).get(base_name)
    if definition is None or definition.type != "reference":
        return
    if (relative_match := RELATIVE.fullmatch(value)) is not None:
        yield Name(relative_match[1], OWN_ID, relative_match[2])
        return
    targets = definition.leads_to & {modifier} if modifier else definition.leads_to
    # A bare id under `subject` means the patient, not a device or location that has the same id.
    for target in {"Patient"} if "Patient" in targets and base_name in ("patient", "subject") else targets:
        yield Name(target, OWN_ID, value)
