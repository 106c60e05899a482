"""Extract the texts of a resource that can reveal its subject: displays, notes and attached letters.

People and workplaces are skipped: a doctor may be called Angst, and a cardiologist may work at a psychiatric
clinic. Locations count only for visits, because there they indicate the reason for the visit.
"""

from __future__ import annotations

import base64
import binascii
import html
import re
import unicodedata
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consilium.formats.dicom.layout import batches_of
from consilium.formats.file_types import RTF, RTF_START
from consilium.ingest.classification.file_text import read_text

NAME_CHARS_MAX: Final = 120
"""Longer texts are treated as narrative, not as the name of a concept."""
FOREIGN_SHARE_MAX: Final = 0.25
"""The maximum share of non-Latin letters in a name. The allowance accepts names such as β-blocker."""

_TECHNICAL: Final = frozenset(
    {
        *(
            "address",
            "contact",
            "contentType",
            "hash",
            "id",
            "identifier",
            "meta",
            "name",
            "photo",
            "reference",
        ),
        *("resourceType", "telecom", "url"),
    }
)
_TOKENS: Final = frozenset(
    {
        *("birthDate", "code", "gender", "language", "status", "system", "unit", "value"),
    }
)
"""Elements whose string values are tokens, not natural language."""
_VACCINES: Final = frozenset({"contraindicatedVaccineCode", "targetDisease", "vaccineCode"})
"""These elements name diseases that the patient does not have, and IPV in them means the polio vaccine."""
_PEOPLE: Final = frozenset(
    {
        *("actor", "agent", "asserter", "attester", "authenticator", "author", "careTeam", "collector"),
        *(
            "custodian",
            "enterer",
            "evaluator",
            "generalPractitioner",
            "informant",
            "informationSource",
            "insurer",
        ),
        *("interpreter", "managingOrganization", "onBehalfOf", "participant", "patient", "payee", "payor"),
        *("performer", "practitioner", "provider", "recipient", "recorder", "requester", "responsibleParty"),
        *("resultsInterpreter", "sender", "source", "subject", "verifier"),
    }
)
_PLACES: Final = frozenset({"facility", "location", "serviceProvider"})
_VISITS: Final = frozenset({"Appointment", "Encounter", "EpisodeOfCare"})
_SKIPPED_IN_VISITS: Final = _TECHNICAL | _VACCINES | _PEOPLE
_SKIPPED: Final = _SKIPPED_IN_VISITS | _PLACES
_GENERATED_STATUSES: Final = ("generated", "extensions")
"""Narrative statuses that mean that the text was generated from the structured elements."""
_READABLE: Final = re.compile(r"text/|application/(xhtml\+|[a-z0-9.+-]*)xml", re.IGNORECASE)
_TAG: Final = re.compile(r"<[^<>]*>")
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)", re.ASCII)
_ALLERGY: Final = re.compile(
    r"\b(al+erg|anaph?yla|anafila|hyper?sensi[bt]|hipersensi|ipersensi|overgevoelig|uberempfindlich|ueberempfindlich"
    r"|unvertraglich|unvertraeglich|intoleran|agranuloc|stevens.johnson|lyell|nebenwirkung|bijwerking"
    r"|adverse (drug )?(reaction|effect|event)|unerwunschte (arzneimittel)?wirkung|(effet|reaction)s? indesirable"
    r"|reaccion(es)? adversa|reazion[ei] avvers|reac(ao|oes) adversa)"
)
_ENUMERATION: Final = re.compile(r"[.;\n]\s*\w|,|\b(and|und|et|y|e|en|with|mit|avec|con|com|met)\b")
_CROSS_REFERENCE: Final = re.compile(
    r"(please |bitte )?((see|siehe|voir|ver|vease|vedi|vide|zie) |vgl\.|cf\. |s\. ?(o\.|u\.|brief|arztbrief|befund))"
    r"|.*\b(attached|beiliegend|ci-joint)"
)


def texts_of(resource: Mapping[str, Any], *, as_sent: bool = False) -> list[str]:
    """Return each text that can reveal a resource's subject, including readable attachments.

    RTF is decoded unless `as_sent` is set. That blocks.
    """
    narrative = resource.get("text")
    if isinstance(narrative, dict) and narrative.get("status") in _GENERATED_STATUSES:
        resource = {name: value for name, value in resource.items() if name != "text"}
    if resource.get("resourceType") == "ImagingStudy" and batches_of(resource):
        # The gateway has labelled these series by radiology's vocabulary, in which "GAD" is gadolinium.
        resource = {name: value for name, value in resource.items() if name != "series"}
    texts: list[str] = []
    _add_texts(resource, _SKIPPED_IN_VISITS if resource.get("resourceType") in _VISITS else _SKIPPED, texts)
    return (
        texts if as_sent else [read_text(text).text or text if RTF_START in text else text for text in texts]
    )


def is_name(text: str) -> bool:
    """Return whether uncoded text names a concept: it is short, mostly in Latin script, and not a cross-reference."""
    if len(text) > NAME_CHARS_MAX or "\n" in text or "\r" in text:
        return False
    normalised_text = _normalise(text)
    letters = [letter for letter in normalised_text if letter.isalpha()]
    non_latin_count = sum(not "a" <= letter <= "z" for letter in letters)
    is_mostly_latin = bool(letters) and non_latin_count <= FOREIGN_SHARE_MAX * len(letters)
    return is_mostly_latin and _CROSS_REFERENCE.match(normalised_text) is None


def is_timestamp(text: str) -> bool:
    """Return whether a text is only a FHIR instant. Such a text has no keyword, and would evict useful entries from the
    search cache.
    """
    return _TIMESTAMP.fullmatch(text) is not None


def names_allergy(text: str) -> bool:
    """Return whether the text names exactly one allergy, intolerance or adverse drug reaction."""
    if len(text) > NAME_CHARS_MAX:
        return False
    normalised_text = _normalise(text.strip())
    return bool(_ALLERGY.search(normalised_text)) and not _ENUMERATION.search(normalised_text)


def _add_texts(value: Any, skipped_elements: frozenset[str], texts: list[str]) -> None:
    if isinstance(value, dict):
        for name, child in value.items():
            if name == "data":
                texts += _attachment_texts(value)
            elif name in skipped_elements:
                continue
            elif not isinstance(child, str):
                _add_texts(child, skipped_elements, texts)
            elif name not in _TOKENS:
                texts.append(_without_tags(child) if name == "div" else child)
    elif isinstance(value, list):
        for child in value:
            _add_texts(child, skipped_elements, texts)
    elif isinstance(value, str):
        texts.append(value)


def _attachment_texts(attachment: Mapping[str, Any]) -> Iterator[str]:
    content_type, base64_text = attachment.get("contentType"), attachment.get("data")
    if (
        not isinstance(content_type, str)
        or not isinstance(base64_text, str)
        or not (_READABLE.match(content_type) or content_type == RTF)
    ):
        return
    try:
        raw = base64.b64decode(base64_text)
    except binascii.Error, ValueError:
        return
    try:
        text = raw.decode("utf-8")
    except UnicodeDecodeError:
        text = raw.decode("latin-1")
    is_kept = RTF_START in text or content_type.casefold().startswith("text/plain")
    yield text if is_kept else _without_tags(text)


def _without_tags(text: str) -> str:
    return html.unescape(_TAG.sub(" ", text))


def _normalise(text: str) -> str:
    """Return the text in lower case, without accents."""
    if text.isascii():
        return text.lower()
    decomposed = unicodedata.normalize("NFKD", text.casefold())
    return "".join(letter for letter in decomposed if not unicodedata.combining(letter))
