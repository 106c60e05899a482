"""Whose record it is, as far as a Patient resource says: the record numbers that name one person, and no others.

A wrong answer merges two charts, and one consent then opens both. So an identifier counts only where its institution
says that its system is one of record numbers; until it has said so, where the identifier itself does: by its type, and
with a system. A number that a family shares (an insurer's card), one that stands for "we do not know" (999-99-9999),
an identifier without a system, and the resource's id or fullUrl name nobody.

The released program (499cb9f) took any of these. The key that it made is still told, so that what it opened is found:
as good as any where it came from a number that counts, else as a question to somebody who knows the person.

Sources: FHIR R4 datatypes.html#Identifier; HL7 v2-0203.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NewType

from consilium.ledger.crypto import Tag

PatientKey = NewType("PatientKey", str)
"""64 hexadecimal characters: which patient of this institution a file is about.

An institution keeps a map from this key to the patient's identity on the ledger. The key is a hash of an identifier
that can be guessed, so it names the patient to whoever tries all identifiers: it never leaves the institution.
"""

_PATIENT_TAG: Final = Tag("consilium/gateway-patient/1")
_DOCUMENT_TAG: Final = Tag("consilium/gateway-patient-document/1")
_SYSTEM_TAG: Final = Tag("consilium/gateway-number-system/1")

SYSTEM_CHARS: Final = 16
_MEDICAL_RECORD: Final = "MR"
_INTERNAL: Final = "PI"
"""An institution's own identifier of a patient: some record number, some key of a database. Its words decide."""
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
"""How the system of the type's code is written; `numbering` makes them alike. Many leave it out."""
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
"""What a type says in words where it means a record number, as letters alone. A word "MRN" among others says it too."""
_OTHERS_WORDS: Final = re.compile(
    r"mother|matern|mutter|\bmere\b|\bmadre\b|\bmae\b|moeder|father|parent|\bvater\b|famil|household|guarantor|sponsor"
    r"|insur|subscriber|policy|temporary"
)
"""A newborn's chart carries the mother's number, typed as what it is: a record number."""

_NOBODY_WORDS: Final = frozenset(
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
"""Numbers that advertisements made famous: many people gave them as their own."""
_RISING, _FALLING = "01234567890", "9876543210"
_REPEATED_MIN: Final = 3
_SEQUENCE_MIN: Final = 4
_NUMBER_PREFIX: Final = re.compile(r"^(?:mrn|mr|pid|pat|patient|id|no|nr)(?=[0-9])")
_ZEROS: Final = re.compile(r"[a-z]*0+")
_DASHES: Final = re.compile(r"[\u2010-\u2015\u2212\u00ad]")


@dataclass(frozen=True, slots=True)
class RecordNumber:
    """A number that names one person. `system` is a mark of who gives such numbers, not the system itself."""

    key: PatientKey
    system: str


@dataclass(frozen=True, slots=True)
class ReleasedKey:
    """A key by which 499cb9f may have known the patient, made from something that does not count.

    `trusted` says that it is a record number nevertheless, though not of a system that the institution names; `nobody`
    that many have it, such as a placeholder.
    """

    key: PatientKey
    trusted: bool = False
    nobody: bool = False


@dataclass(frozen=True, slots=True)
class Said:
    """What a Patient resource says of whose it is.

    `numbers` are what counts, `former` what counted once, `released` the rest, from which 499cb9f made keys too.
    """

    numbers: tuple[RecordNumber, ...] = ()
    former: tuple[RecordNumber, ...] = ()
    released: tuple[ReleasedKey, ...] = ()

    @property
    def all(self) -> tuple[RecordNumber, ...]:
        """The numbers, and those that counted once."""
        return (*self.numbers, *self.former)

    @property
    def keys(self) -> tuple[PatientKey, ...]:
        """The keys of all numbers, the best first."""
        return tuple(number.key for number in self.all)


def says_who(patient: Mapping[str, Any], full_url: str | None = None, systems: Iterable[str] = ()) -> Said:
    """Read a valid Patient resource. `systems` are those of the institution's record numbers, where it names them."""
    named = frozenset(filter(None, map(numbering, systems)))
    counted = [one for one in patient.get("identifier", []) if _counts(one, named)]
    numbers: list[dict[PatientKey, RecordNumber]] = [{}, {}]
    for one in sorted(counted, key=lambda one: (one["system"], one["value"])):
        system = numbering(one["system"])
        mark = _SYSTEM_TAG.digest(system.encode()).hex()[:SYSTEM_CHARS]
        found = numbers[one.get("use") == _FORMER_USE]
        # As all write it, and as it is written here: under that key the released program opened the account.
        for key in (
            _key("identifier", system, normalise_number(one["value"])),
            released_key({"identifier": [one]}),
        ):
            found.setdefault(key, RecordNumber(key, mark))
    others = [
        one for one in patient.get("identifier", []) if one.get("value") is not None and one not in counted
    ]
    released = [
        ReleasedKey(
            released_key({"identifier": [one]}), _counts(one, frozenset()), names_nobody(one["value"])
        )
        for one in others
    ]
    # The address of a resource was a key where there was no identifier; of a chart that has one it says little.
    address = ReleasedKey(released_key({"id": patient.get("id")}, full_url), nobody=bool(counted or others))
    current, former = (tuple(found.values()) for found in numbers)
    return Said(current, former, (*released, address))


def released_key(patient: Mapping[str, Any], full_url: str | None = None) -> PatientKey:
    """The key that the released program gave a Patient. It finds what was stored then, and opens nothing else."""
    chosen = _chosen_by_released(patient)
    if chosen is None:
        return _key("resource", patient.get("id") or full_url or "")
    return _key("identifier", chosen.get("system", ""), chosen["value"])


def document_key(document: bytes) -> PatientKey:
    """The key of a patient whom nothing names: of the document that the patient came with, by its SHA-256."""
    return PatientKey(_DOCUMENT_TAG.digest(document).hex())


def numbering(system: str) -> str:
    """A system of identifiers as all write it alike: `urn:oid:` or not, http or https, any case, a slash at the end."""
    plain = "".join(unicodedata.normalize("NFKC", system).split()).casefold()
    return re.sub(r"^(?:urn:oid:|oid:|https?://)", "", plain).rstrip("/")


def names_nobody(value: str) -> bool:
    """Whether a number is what people type where there is none: 000…, 999-99-9999, 123456789, "unknown"."""
    plain = _letters(value)
    digits = _NUMBER_PREFIX.sub("", plain)
    if plain in _NOBODY_WORDS or digits in _KNOWN_DUMMIES or _ZEROS.fullmatch(plain):
        return True
    if len(set(digits)) == 1:
        return len(digits) >= _REPEATED_MIN
    rises = digits in (_RISING[: len(digits)], _RISING[1 : len(digits) + 1])
    falls = digits in _FALLING and digits[-1] in "01"
    return len(digits) >= _SEQUENCE_MIN and (rises or falls or digits == _FALLING[: len(digits)])


def _counts(identifier: Mapping[str, Any], named: frozenset[str]) -> bool:
    system, value = identifier.get("system"), identifier.get("value")
    if not system or not value or identifier.get("use") == _PASSING_USE or names_nobody(value):
        return False
    kind = identifier.get("type", {})
    codings = kind.get("coding", [])
    said = [kind.get("text", ""), *(coding.get("display", "") for coding in codings)]
    if any(_OTHERS_WORDS.search(folded(text)) for text in said):
        return False
    if named:
        return numbering(system) in named
    codes = {
        coding["code"].upper()
        for coding in codings
        if "code" in coding and numbering(coding.get("system", "")) in _TYPE_SYSTEMS
    }
    if codes - {_INTERNAL}:
        return codes <= {_MEDICAL_RECORD, _INTERNAL}
    return any(
        _letters(text) in _TYPE_WORDS or "mrn" in re.findall(r"[^\W_]+", folded(text)) for text in said
    )


def _chosen_by_released(patient: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """The identifier by which the released program knew a patient.

    The medical record number counted first, then any other identifier with a system, then one without; old and
    temporary ones last; among equals the smallest.
    """

    def rank(identifier: Mapping[str, Any]) -> tuple[int, int, str, str]:
        system = identifier.get("system", "")
        codings = identifier.get("type", {}).get("coding", [])
        is_record_number = any(coding.get("code") == _MEDICAL_RECORD for coding in codings)
        outdated = int(identifier.get("use") in (_FORMER_USE, _PASSING_USE))
        return outdated, 0 if is_record_number else 1 if system else 2, system, identifier["value"]

    return min(
        (one for one in patient.get("identifier", []) if one.get("value") is not None), key=rank, default=None
    )


def normalise_number(value: str) -> str:
    """A number as all write it alike: without spaces, in capitals. Signs and leading zeros tell numbers apart."""
    return _DASHES.sub("-", "".join(unicodedata.normalize("NFKC", value).split())).upper()


def folded(text: str) -> str:
    """Text without accents and capitals."""
    return "".join(
        one for one in unicodedata.normalize("NFKD", text.casefold()) if not unicodedata.combining(one)
    )


def _letters(text: str) -> str:
    return "".join(one for one in folded(text) if one.isalnum())


def _key(*parts: str) -> PatientKey:
    framed = b"".join(len(part.encode()).to_bytes(8, "big") + part.encode() for part in parts)
    return PatientKey(_PATIENT_TAG.digest(framed).hex())
