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
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import covers_patient
from consilium.gateway.rest.senders import TranslatedSearch
from consilium.gateway.search.parameters import parameters
from consilium.gateway.search.predicates import remove_escapes, split
from consilium.gateway.search.query import PARAMETERS_MAX, VALUES_MAX
from consilium.gateway.writes.pending_writes import LEDGER_ID, PendingWrites
from consilium.gateway.writes.store import IDENTIFIER, OWN_ID, Name

RELATIVE: Final = re.compile(r"([A-Z][A-Za-z]{1,63})/([A-Za-z0-9.-]{1,64})(/_history/[A-Za-z0-9.-]{1,64})?")
HEAVY_BYTES: Final = 256 * 1024
_SERVED_ID: Final = re.compile(
    rb'(?:"resourceType":"([A-Za-z]+)","id":"'
    rb'|"(?:reference|fullUrl|location|url)"\s*:\s*"(?:[^"\\]{0,300}/)?([A-Z][A-Za-z]+)/)'
    rb'([0-9a-f]{32})(?=(?:/_history/[0-9]+)?")'
)
"""Matches an id in a response. It cannot match inside a string, in which the quotes would be escaped."""
_OF_PATIENT: Final = re.compile(r"(?:patient|subject|beneficiary)(?::Patient)?[.:]identifier")


class SenderIds:
    """Implements `rest.senders.SenderView`."""

    def __init__(self, writes: PendingWrites) -> None:
        self.writes: Final = writes
        self._store = writes.store
        self._database = writes.store.database

    async def has_own_ids(self, requester: FhirRequester) -> bool:
        """Return whether the sender has assigned any id."""
        return await self._database.query_grouped(self._store.has_names, requester.sender, OWN_ID)

    async def chart_id(self, requester: FhirRequester, kind: str, identifier: str) -> str:
        """Return the chart's id for one of the sender's own ids. Any other id is returned unchanged."""
        name = Name(kind, OWN_ID, identifier)
        found = await self._database.query_grouped(self._store.named, [name], requester.sender)
        return next(
            (one.id for one in found.get(name, ()) if covers_patient(requester, one.patient)), identifier
        )

    async def translate_search(
        self, requester: FhirRequester, kind: str, given: Sequence[tuple[str, str]], base: str
    ) -> TranslatedSearch:
        """Replace the sender's own ids in search parameters, and find the patients of its ids and identifiers."""
        if len(given) > PARAMETERS_MAX or sum(value.count(",") for _, value in given) > VALUES_MAX:
            return TranslatedSearch(list(given))  # The parser rejects it.
        given = [_with_ledger_id(name, value) for name, value in given]
        names = {
            (name, item): list(_names_in(kind, name, item.removeprefix(f"{base}/")))
            for name, value in given
            for item in split(value, ",")
        }
        wanted = {one for some in names.values() for one in some}
        if not wanted or not await self._database.query_grouped(self._store.has_names, requester.sender):
            return TranslatedSearch(list(given))
        known = await self._database.query(self._store.named, wanted, requester.sender)
        patients: dict[bytes, None] = {}
        translated = []
        for name, value in given:
            items = []
            for item in split(value, ","):
                found = [one for each in names[name, item] for one in known.get(each, ())]
                found = [one for one in found if covers_patient(requester, one.patient)]
                patients |= dict.fromkeys(one.patient for one in found)
                own = [one for one in found if one.name.form == OWN_ID]
                prefix = name.rpartition(".")[2] != "_id"
                items += [f"{one.name.kind}/{one.id}" if prefix else one.id for one in own] or [item]
            translated.append((name, ",".join(items)))
        is_by_name = any(name in ("_id", "identifier") or _OF_PATIENT.fullmatch(name) for name, _ in given)
        return TranslatedSearch(translated, list(patients), is_by_name)

    async def with_own_ids(self, requester: FhirRequester, body: bytes, url: str) -> bytes:
        """Put the sender's own ids into a JSON response, except for the ids that the request's `url` contains."""

        def served() -> set[tuple[str, str]]:
            found = {((one or other).decode(), id_.decode()) for one, other, id_ in _SERVED_ID.findall(body)}
            return {one for one in found if one[1] not in url}

        is_heavy = len(body) >= HEAVY_BYTES
        resources = await asyncio.to_thread(served) if is_heavy else served()
        read = self._database.query_grouped if len(resources) == 1 else self._database.query
        names = await read(self._store.names_of, requester.sender, resources) if resources else []
        # If a sender has several ids for one patient, the one in the URL or else the newest applies.
        in_url = set(re.split(r"[^A-Za-z0-9.-]", url))
        ordered = sorted(names, key=lambda one: (one.name.text in in_url, one.at_ms))
        own = {
            (one.name.kind.encode(), one.id.encode()): one.name.text.encode()
            for one in ordered
            if one.name.form == OWN_ID
        }

        def renamed(match: re.Match[bytes]) -> bytes:
            return match[0].removesuffix(match[3]) + own.get((match[1] or match[2], match[3]), match[3])

        if not own:
            return body
        return (
            await asyncio.to_thread(_SERVED_ID.sub, renamed, body)
            if is_heavy
            else _SERVED_ID.sub(renamed, body)
        )


def identifier_names(kind: str, resource: Mapping[str, Any]) -> list[Name]:
    """Return the tokens by which a search finds a resource's identifiers: `system|value`, and the value alone."""
    found = [
        Name(kind, IDENTIFIER, token)
        for one in parts(resource.get("identifier"))
        if isinstance(one.get("value"), str)
        for token in (f"{one.get('system', '')}|{one['value']}", one["value"])
    ]
    return list(dict.fromkeys(found))


def _with_ledger_id(parameter: str, value: str) -> tuple[str, str]:
    """Replace a chain to a patient's ledger id with a reference, because a stored Patient lacks that identifier."""
    system, _, account = value.partition("|")
    is_chain = _OF_PATIENT.fullmatch(parameter) and parameter.endswith(".identifier")
    if is_chain and system == IDENTITY_SYSTEM and LEDGER_ID.fullmatch(account):
        return parameter.removesuffix(".identifier").removesuffix(":Patient"), f"Patient/{account}"
    return parameter, value


def _names_in(kind: str, parameter: str, value: str) -> Iterator[Name]:
    """Yield the names that a search value may be."""
    if parameter == "identifier" or _OF_PATIENT.fullmatch(parameter):
        yield Name(kind if parameter == "identifier" else "Patient", IDENTIFIER, remove_escapes(value))
        return
    if parameter == "_id":
        yield Name(kind, OWN_ID, value)
        return
    plain, _, modifier = parameter.removesuffix("._id").partition(":")
    known = parameters(kind).get(plain)
    if known is None or known.type != "reference":
        return
    if (relative := RELATIVE.fullmatch(value)) is not None:
        yield Name(relative[1], OWN_ID, relative[2])
        return
    targets = known.leads_to & {modifier} if modifier else known.leads_to
    # A bare id under `subject` means the patient, not a device or location that has the same id.
    for target in {"Patient"} if "Patient" in targets and plain in ("patient", "subject") else targets:
        yield Name(target, OWN_ID, value)
