"""Extract the medical record numbers that uniquely identify a patient.

A false match merges two charts, and one consent then opens both. An identifier therefore counts only if the
institution has configured its system or, without such configuration, if it has a system and is typed as a record
number. Shared numbers (insurance cards), placeholders (999-99-9999), resource ids and fullUrls never count.

Release 499cb9f accepted any of these. Its keys are still computed to find its accounts, but a match on an
unreliable one needs confirmation.

Sources: FHIR R4 datatypes.html#Identifier; HL7 v2-0203.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NewType

from consilium.ingest.validation.authorities import former_authority
from consilium.ledger.crypto import Tag

PatientKey = NewType("PatientKey", str)
"""The institution's local key for a patient, as 64 hexadecimal characters.

It is a hash of a guessable identifier and can be brute-forced, so it never leaves the institution.
"""

_PATIENT_TAG: Final = Tag("consilium/gateway-patient/1")
_DOCUMENT_TAG: Final = Tag("consilium/gateway-patient-document/1")
_SYSTEM_TAG: Final = Tag("consilium/gateway-number-system/1")

SYSTEM_CHARS: Final = 16
_MEDICAL_RECORD: Final = "MR"
_INTERNAL: Final = "PI"
"""The "patient internal identifier" type, which may be a record number or a database key. Its text decides."""
_FORMER_USE, _PASSING_USE = "old", "temp"
_TYPE_SYSTEMS: Final = frozenset(
    {
        "",
        "terminology.hl7.org/codesystem/v2-0203",
        "hl7.org/fhir/v2/0203",
        "hl7.org/fhir/identifier-type",
        "2.16.840.1.113883.18.108",
        "2.16.840.1.113883.12.203",
        "v2-0203",
        "hl70203",
    }
)
"""The accepted systems of an identifier's type code, normalised by `normalise_system`. Many senders omit it."""
_TYPE_WORDS: Final = frozenset(
    {
        *("mr", "mrnumber", "medicalrecord", "medicalrecordnumber", "medicalrecordno", "medicalrecordnr"),
        *("medicalrecordsnumber", "patientrecordnumber", "patientnumber", "hospitalnumber", "hospitalno"),
        *("hospitalrecordnumber", "chartnumber"),
        *("patientennummer", "patientennr", "krankenaktennummer", "patientenaktennummer", "aktennummer"),
        *("numerodedossier", "numerodedossiermedical", "numerodedossierpatient", "numeropatient", "ipp"),
        *("numerodepatient", "identifiantpermanentdupatient"),
        *("historiaclinica", "numerodehistoriaclinica", "nhc", "numerodeexpediente", "numerodepaciente"),
        *("cartellaclinica", "numerodicartellaclinica", "numerocartellaclinica", "numeropaziente"),
        *("prontuario", "numerodeprontuario", "numerodoprontuario", "numerodoprocessoclinico"),
        *("patientnummer", "dossiernummer", "patientdossiernummer"),
    }
)
"""The type texts that mean a record number, reduced to letters. Any text with the word "MRN" also counts."""
_OTHER_PERSON_WORDS: Final = re.compile(
    r"mother|matern|mutter|\bmere\b|\bmadre\b|\bmae\b|moeder|father|parent|\bvater\b|famil|household|guarantor|sponsor"
    r"|insur|subscriber|policy|temporary"
)
"""Matches texts that mark another person's number. A newborn's chart may carry the mother's record number."""

_PLACEHOLDER_WORDS: Final = frozenset(
    {
        *(
            "",
            "unknown",
            "unk",
            "unkn",
            "na",
            "none",
            "nil",
            "null",
            "nan",
            "undefined",
            "missing",
            "pending",
            "tbd",
        ),
        *(
            "tba",
            "test",
            "dummy",
            "placeholder",
            "temp",
            "temporary",
            "default",
            "notavailable",
            "notapplicable",
        ),
        *(
            "notassigned",
            "notknown",
            "unassigned",
            "nomrn",
            "nonumber",
            "askedbutunknown",
            "refused",
            "declined",
        ),
        *(
            "unbekannt",
            "keine",
            "keiner",
            "ohne",
            "entfaellt",
            "inconnu",
            "inconnue",
            "aucun",
            "neant",
            "desconocido",
        ),
        *("desconocida", "ninguno", "sinnumero", "sconosciuto", "sconosciuta", "nessuno", "onbekend", "geen"),
        *("desconhecido", "desconhecida", "nenhum", "semnumero"),
    }
)
_KNOWN_DUMMIES: Final = frozenset({"078051120", "219099999", "457555462"})
"""Numbers that appeared in advertisements, and that many people have given as their own."""
_RISING, _FALLING = "01234567890", "9876543210"
_REPEATED_MIN: Final = 3
_SEQUENCE_MIN: Final = 4
_NUMBER_PREFIX: Final = re.compile(r"^(?:mrn|mr|pid|pat|patient|id|no|nr)(?=[0-9])")
_ZEROS: Final = re.compile(r"[a-z]*0+")
_DASHES: Final = re.compile(r"[\u2010-\u2015\u2212\u00ad]")


@dataclass(frozen=True, slots=True)
class RecordNumber:
    """A unique record number's patient key, and a hash of its identifier system."""

    key: PatientKey
    system: str


@dataclass(frozen=True, slots=True)
class LegacyKey:
    """A legacy key that release 499cb9f may have derived from an unreliable identifier.

    `is_trusted` means that it is a record number in an unconfigured system. `is_placeholder` means that many patients
    share it.
    """

    key: PatientKey
    is_trusted: bool = False
    is_placeholder: bool = False


@dataclass(frozen=True, slots=True)
class PatientIdentifiers:
    """A Patient's keys: current record `numbers`, `former` ones, and the `legacy_keys` of release 499cb9f."""

    numbers: tuple[RecordNumber, ...] = ()
    former: tuple[RecordNumber, ...] = ()
    legacy_keys: tuple[LegacyKey, ...] = ()

    @property
    def all(self) -> tuple[RecordNumber, ...]:
        """The current and former record numbers."""
        return (*self.numbers, *self.former)

    @property
    def keys(self) -> tuple[PatientKey, ...]:
        """The keys of all record numbers, best first."""
        return tuple(number.key for number in self.all)


def says_who(
    patient: Mapping[str, Any], full_url: str | None = None, systems: Iterable[str] = ()
) -> PatientIdentifiers:
    """Extract a valid Patient's keys. `systems` are the institution's configured record number systems, if any."""
    configured_systems = frozenset(filter(None, map(normalise_system, systems)))
    record_identifiers = [
        identifier
        for identifier in patient.get("identifier", [])
        if _is_record_number(identifier, configured_systems)
    ]
    numbers: list[dict[PatientKey, RecordNumber]] = [{}, {}]
    for identifier in sorted(
        record_identifiers, key=lambda identifier: (identifier["system"], identifier["value"])
    ):
        system = normalise_system(identifier["system"])
        system_hash = _SYSTEM_TAG.digest(system.encode()).hex()[:SYSTEM_CHARS]
        numbers_by_key = numbers[identifier.get("use") == _FORMER_USE]
        # Use both the normalised key and the literal one, which release 499cb9f used.
        for key in (
            _key("identifier", system, normalise_number(identifier["value"])),
            released_key({"identifier": [identifier]}),
            *_root_keys(identifier),
        ):
            numbers_by_key.setdefault(key, RecordNumber(key, system_hash))
    other_identifiers = [
        identifier
        for identifier in patient.get("identifier", [])
        if identifier.get("value") is not None and identifier not in record_identifiers
    ]
    legacy_keys = [
        LegacyKey(
            released_key({"identifier": [identifier]}),
            _is_record_number(identifier, frozenset()),
            is_placeholder_number(identifier["value"]),
        )
        for identifier in other_identifiers
    ]
    # Release ef180154 gave one system to all HL7 v2 authorities whose names differ only outside ASCII.
    legacy_keys += [
        LegacyKey(_key("identifier", normalise_system(spelling), normalise_number(identifier["value"])))
        for identifier in record_identifiers
        if (spelling := former_authority(identifier["system"])) != identifier["system"]
    ]
    # The resource id was the legacy key only for patients without identifiers, so it is weak evidence otherwise.
    resource_id_key = LegacyKey(
        released_key({"id": patient.get("id")}, full_url),
        is_placeholder=bool(record_identifiers or other_identifiers),
    )
    current_numbers, former_numbers = (tuple(numbers_by_key.values()) for numbers_by_key in numbers)
    return PatientIdentifiers(current_numbers, former_numbers, (*legacy_keys, resource_id_key))


def record_number_keys(identifiers: object, systems: Iterable[str] = ()) -> list[PatientKey]:
    """Return the keys of the record numbers among identifiers that have not been validated."""
    keys: list[PatientKey] = []
    for identifier in identifiers if isinstance(identifiers, (list, tuple)) else ():
        with suppress(KeyError, TypeError, AttributeError, UnicodeError):
            keys += says_who({"identifier": [identifier]}, None, systems).keys
    return keys


def released_key(patient: Mapping[str, Any], full_url: str | None = None) -> PatientKey:
    """Return the key that release 499cb9f gave a Patient, for finding the accounts that it created."""
    identifier = _legacy_identifier(patient)
    if identifier is None:
        return _key("resource", patient.get("id") or full_url or "")
    return _key("identifier", identifier.get("system", ""), identifier["value"])


def document_key(document_sha256: bytes) -> PatientKey:
    """Return the key of a patient without a record number, derived from their document's SHA-256."""
    return PatientKey(_DOCUMENT_TAG.digest(document_sha256).hex())


def normalise_system(system: str) -> str:
    """Normalise an identifier system, ignoring case, the URL or OID prefix, and a trailing slash."""
    compact_system = "".join(unicodedata.normalize("NFKC", system).split()).casefold()
    return re.sub(r"^(?:urn:oid:|oid:|https?://)", "", compact_system).rstrip("/")


def is_placeholder_number(value: str) -> bool:
    """Return whether a number is a placeholder, such as 000…, 999-99-9999, 123456789 or "unknown"."""
    alphanumerics = _letters(value)
    digits = _NUMBER_PREFIX.sub("", alphanumerics)
    if alphanumerics in _PLACEHOLDER_WORDS or digits in _KNOWN_DUMMIES or _ZEROS.fullmatch(alphanumerics):
        return True
    if len(set(digits)) == 1:
        return len(digits) >= _REPEATED_MIN
    is_ascending = digits in (_RISING[: len(digits)], _RISING[1 : len(digits) + 1])
    is_descending = digits in _FALLING and digits[-1] in "01"
    return len(digits) >= _SEQUENCE_MIN and (
        is_ascending or is_descending or digits == _FALLING[: len(digits)]
    )


def _root_keys(identifier: Mapping[str, Any]) -> list[PatientKey]:
    """Return the key that release ef180154 gave a C-CDA id without an extension, whose root it used as the system."""
    urn = identifier["value"]
    if identifier["system"] != "urn:ietf:rfc:3986" or not urn.startswith(("urn:uuid:", "urn:oid:")):
        return []
    return [_key("identifier", normalise_system(urn), normalise_number(urn.removeprefix("urn:oid:")))]


def _is_record_number(identifier: Mapping[str, Any], configured_systems: frozenset[str]) -> bool:
    system, value = identifier.get("system"), identifier.get("value")
    if not system or not value or identifier.get("use") == _PASSING_USE or is_placeholder_number(value):
        return False
    identifier_type = identifier.get("type", {})
    codings = identifier_type.get("coding", [])
    type_texts = [identifier_type.get("text", ""), *(coding.get("display", "") for coding in codings)]
    if any(_OTHER_PERSON_WORDS.search(folded(text)) for text in type_texts):
        return False
    if configured_systems:
        return not configured_systems.isdisjoint(map(normalise_system, (system, former_authority(system))))
    codes = {
        coding["code"].upper()
        for coding in codings
        if "code" in coding and normalise_system(coding.get("system", "")) in _TYPE_SYSTEMS
    }
    if codes - {_INTERNAL}:
        return codes <= {_MEDICAL_RECORD, _INTERNAL}
    return any(
        _letters(text) in _TYPE_WORDS or "mrn" in re.findall(r"[^\W_]+", folded(text)) for text in type_texts
    )


def _legacy_identifier(patient: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the identifier that release 499cb9f chose for a patient.

    It preferred current identifiers, then record numbers, then those with a system, and broke ties by sort order.
    """

    def rank(identifier: Mapping[str, Any]) -> tuple[int, int, str, str]:
        system = identifier.get("system", "")
        codings = identifier.get("type", {}).get("coding", [])
        is_record_number = any(coding.get("code") == _MEDICAL_RECORD for coding in codings)
        outdated = int(identifier.get("use") in (_FORMER_USE, _PASSING_USE))
        return outdated, 0 if is_record_number else 1 if system else 2, system, identifier["value"]

    return min(
        (identifier for identifier in patient.get("identifier", []) if identifier.get("value") is not None),
        key=rank,
        default=None,
    )


def normalise_number(value: str) -> str:
    """Remove whitespace from a number and upper-case it. Punctuation and leading zeros remain significant."""
    return _DASHES.sub("-", "".join(unicodedata.normalize("NFKC", value).split())).upper()


def folded(text: str) -> str:
    """Return text in lower case, without accents."""
    return "".join(
        character
        for character in unicodedata.normalize("NFKD", text.casefold())
        if not unicodedata.combining(character)
    )


def _letters(text: str) -> str:
    return "".join(character for character in folded(text) if character.isalnum())


def _key(*parts: str) -> PatientKey:
    framed_parts = b"".join(len(part.encode()).to_bytes(8, "big") + part.encode() for part in parts)
    return PatientKey(_PATIENT_TAG.digest(framed_parts).hex())
