"""Store consents that applications propose, until the patient signs them.

A proposal is validated immediately, so that the application learns if the ledger cannot represent it. Staff give
the file to the patient, who grants it with `consilium consent import`. It uses ledger ids throughout, so no name
mapping is needed. Validation uses placeholder compartments, because only the patient knows the real category map.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from html import escape
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.crypto.envelope import reference_tag
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import CLASS_MAP_VERSION, ClassEntry, ClassMap
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.kernel.classes import CLASSES
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.kernel.settings import DEFAULTS, SETTINGS
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.people.teams import TEAMS
from consilium.gateway.consent.actors import identities_in, references_in
from consilium.gateway.consent.description import sentences
from consilium.gateway.consent.fhir_import import DEFAULT_PURPOSES, Known, read_consent
from consilium.gateway.consent.intake import CONSENT_BYTES_MAX
from consilium.gateway.consent.normalisation import consent_from_json
from consilium.gateway.consent.terminology import ConsentRefused
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.files import SECRET_MODE, names_in, read_bounded, write_atomically

DRAFTS_MAX: Final = 10_000
DRAFTS_PER_PATIENT_MAX: Final = 16
DRAFT_LIFE_S: Final = 30 * 86_400
"""How long a proposal is kept."""
PREFIX: Final = "proposed-"
"""The id prefix that distinguishes unsigned Consents from granted ones."""
WAITING: Final = ("active", "draft", "proposed")
"""The statuses with which applications may post an unsigned Consent."""

_NAME: Final = re.compile(r"([0-9a-f]{32})\.([0-9a-f]{32})\.json")


class ProposedConsent(NamedTuple):
    """An unsigned Consent. `file` is the document to sign, and `says` describes it in sentences."""

    id: str
    patient: bytes
    file: bytes
    says: tuple[str, ...]
    made_s: float


class Drafts:
    """A folder of proposed consents, one file each. `clock_s` must be wall time, as it is compared with file times."""

    def __init__(self, folder: Path, clock_s: Callable[[], float] = wall_s) -> None:
        self._folder = folder
        self._clock_s = clock_s

    async def propose(self, session: Session, raw: bytes, base: str = "") -> ProposedConsent:
        """Validate and store a proposed Consent. `base` is the endpoint's URL, which references may start with.

        Raises:
            Refused: `consent.*` if the ledger cannot represent it, `identity.unknown` if a party is not enrolled,
                or
                `gateway.drafts_full`.
        """
        if len(raw) > CONSENT_BYTES_MAX:
            raise Refused("bundle.oversized", f"{len(raw)} bytes; the limit is {CONSENT_BYTES_MAX}")
        resource = _to_sign(consent_from_json(raw), base)
        patient, says = await _read(session, resource)
        file = msgspec.json.format(msgspec.json.encode(resource), indent=1) + b"\n"
        identifier = new_id()
        await asyncio.to_thread(self._keep, patient, identifier, file)
        return ProposedConsent(PREFIX + identifier.hex(), patient, file, says, self._clock_s())

    async def find(self, session: Session, identifier: str) -> ProposedConsent | None:
        """Return a proposal by its Consent id, or None if it is unknown or has expired."""
        found = await asyncio.to_thread(self._places)
        place = found.get(identifier.removeprefix(PREFIX))
        return None if place is None else await self._load(session, place)

    async def of(self, session: Session, patient: bytes) -> list[ProposedConsent]:
        """Return a patient's proposals, oldest first."""
        places = (await asyncio.to_thread(self._places)).values()
        own = [place for place in places if place.name.startswith(patient.hex())]
        found = [await self._load(session, place) for place in own]
        return sorted((one for one in found if one is not None), key=lambda one: (one.made_s, one.id))

    def waiting(self) -> dict[str, bytes]:
        """Map each proposal's id, without PREFIX, to its patient. Blocks on disk I/O."""
        return {one: bytes.fromhex(place.name.partition(".")[0]) for one, place in self._places().items()}

    async def withdraw(self, identifier: str) -> None:
        """Delete a proposal. A copy that the patient already has can still be signed."""
        place = (await asyncio.to_thread(self._places)).get(identifier.removeprefix(PREFIX))
        if place is not None:
            await asyncio.to_thread(place.unlink, missing_ok=True)

    async def _load(self, session: Session, place: Path) -> ProposedConsent | None:
        matched = _NAME.fullmatch(place.name)
        if matched is None:
            return None
        try:
            raw = await asyncio.to_thread(read_bounded, place, 2 * CONSENT_BYTES_MAX)
            made_s = (await asyncio.to_thread(place.stat)).st_mtime
            patient, says = await _read(session, consent_from_json(raw))
        except (
            ConsentRefused,
            FileNotFoundError,
        ):  # The consent period has ended, or the proposal was withdrawn concurrently.
            return None
        return ProposedConsent(PREFIX + matched[2], patient, raw, says, made_s)

    def _keep(self, patient: bytes, identifier: bytes, file: bytes) -> None:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        places = self._places().values()
        own = sum(place.name.startswith(patient.hex()) for place in places)
        if len(places) >= DRAFTS_MAX or own >= DRAFTS_PER_PATIENT_MAX:
            raise Refused(
                "gateway.drafts_full",
                f"the limits are {DRAFTS_PER_PATIENT_MAX} per patient and {DRAFTS_MAX} in total",
            )
        write_atomically(self._folder / f"{patient.hex()}.{identifier.hex()}.json", file, SECRET_MODE)

    def _places(self) -> dict[str, Path]:
        """Map each proposal's id to its file, deleting expired files."""
        if not self._folder.is_dir():
            return {}
        found = {}
        for name in names_in(self._folder):
            matched, place = _NAME.fullmatch(name), self._folder / name
            if matched is None:
                continue
            try:
                is_over = place.stat().st_mtime + DRAFT_LIFE_S < self._clock_s()
            except FileNotFoundError:
                continue
            if is_over:
                place.unlink(missing_ok=True)
            else:
                found[matched[2]] = place
        return found


def as_resource(one: ProposedConsent) -> dict[str, Any]:
    """Return a proposal as a Consent with the status `proposed` and a plain-language narrative."""
    told = "".join(f"<p>{escape(sentence)}</p>" for sentence in one.says)
    return {
        **msgspec.json.decode(one.file, type=dict[str, Any]),
        "id": one.id,
        "status": "proposed",
        "text": {"status": "generated", "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{told}</div>'},
    }


def _to_sign(resource: dict[str, Any], base: str) -> dict[str, Any]:
    """Return the Consent to sign: active, and with references that are independent of this endpoint."""
    if resource.get("status") not in WAITING:
        raise ConsentRefused("Consent.status", f"{resource.get('status')!r}: propose it as `proposed`")
    named = _named(resource, base.rstrip("/") + "/" if base else "")
    return {
        **{name: value for name, value in named.items() if name not in ("id", "meta")},
        "status": "active",
    }


def _named(value: Any, base: str) -> Any:
    """Rewrite absolute URLs and ledger identifiers as relative references."""
    if isinstance(value, list):
        return [_named(one, base) for one in value]
    if not isinstance(value, dict):
        return value
    found = {name: _named(one, base) for name, one in value.items()}
    reference, known = found.get("reference"), found.get("identifier")
    if isinstance(reference, str):
        found["reference"] = reference.removeprefix(base)
    elif isinstance(known, dict) and known.get("system") == IDENTITY_SYSTEM and "type" in found:
        found["reference"] = f"{found['type']}/{known.get('value')}"
    return found


async def _read(session: Session, resource: dict[str, Any]) -> tuple[bytes, tuple[str, ...]]:
    """Validate a Consent, and return its patient and its description in sentences."""
    named = identities_in(resource)
    about = resource.get("patient")
    reference = about.get("reference") if isinstance(about, dict) else None
    patient = named.get(str(reference))
    if patient is None:
        raise ConsentRefused("Consent.patient", f"{str(reference)[:100]} is not a patient on the ledger")
    settled = await session.state(SETTINGS) or DEFAULTS
    class_map = _placeholder_class_map(session.chain_id, patient)
    known = Known(
        patient=patient,
        class_map=class_map,
        parties=named,
        patients=named,
        default_purposes={**DEFAULT_PURPOSES, "patient-privacy": tuple(settled.policy_purposes)},
    )
    draft = read_consent(resource, known, await session.tip_ms())
    actors = [actor for one in draft.provisions for actor in one.actors or []]
    for one in dict.fromkeys((patient, draft.performer, *actors)):
        if await session.state(IDENTITIES, one) is None and await session.state(TEAMS, one) is None:
            raise Refused("identity.unknown", one.hex())
    references = {reference_tag(one): one for one in references_in(resource)}
    return patient, (*sentences(draft, class_map, references), *draft.notes)


def _placeholder_class_map(chain_id: bytes, patient: bytes) -> ClassMap:
    entries = tuple(ClassEntry(code.to_bytes(ID_BYTES, "big"), code, bytes(32)) for code in CLASSES)
    return ClassMap(CLASS_MAP_VERSION, chain_id, patient, entries)
