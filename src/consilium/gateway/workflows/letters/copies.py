"""Show an author why her letter is withheld, and make the shortened copy whose text she has confirmed."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from consilium.client.documents.listings import facts_of
from consilium.contracts.kernel.classes import GENERAL
from consilium.database.addressed_letters import AddressedLetter
from consilium.formats.fhir import display
from consilium.formats.fhir.letters import SHORTENED_FROM
from consilium.formats.fhir.values import named_objects, parts, text
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.file_text import FileText, read_file, read_markup
from consilium.ingest.classification.letters import FILES_MAX, decode_file
from consilium.ingest.classification.passages import Passage, sensitive_passages
from consilium.ingest.classification.scans import RECOGNISED_TEXT
from consilium.ingest.classification.table import Table
from consilium.ledger.errors import Refused

Resource = Mapping[str, Any]
Language = Literal["en", "de"]

_TITLES: Final = {"en": "Shortened copy", "de": "Gekürzte Kopie"}
_NOTICES: Final = {
    "en": "This is a shortened copy of a letter. Its author has left out some passages, so its lists of diagnoses "
    "and medicines may be incomplete. The patient can release the complete letter.",
    "de": "Dies ist die gekürzte Kopie eines Briefes. Einige Abschnitte wurden ausgelassen, sodass die Diagnosen und "
    "Medikamente unvollständig sein können. Die betroffene Person kann den vollständigen Brief freigeben.",
}
_LETTER_TYPE: Final = {"coding": [{"system": "http://loinc.org", "code": "51852-2", "display": "Letter"}]}
_PASSAGES_QUOTED_MAX: Final = 3
_QUOTED_CHARS_MAX: Final = 200


class Review(NamedTuple):
    """What an author needs to shorten a letter.

    Attributes:
        text: The text to start from. It omits the recognised text of a scan, in which a dose may be misread.
        has_unread_part: Whether the letter has a part that `text` lacks, such as an image.
    """

    text: str
    passages: Sequence[Passage]
    has_unread_part: bool


def title_of(letter: Resource) -> str:
    """Return a letter's title for the sender's own staff."""
    return display.concept_text(letter.get("type")) or text(letter.get("title") or letter.get("description"))


def review_of(letter: Resource, binaries: Sequence[Resource]) -> Review:
    """Read a letter with its separately stored files. This is CPU-heavy."""
    elements = [element for resource in (letter, *binaries) for _, element in named_objects(resource)]
    files = [element for element in elements if "data" in element]
    file_texts = [read_markup(text(element["div"])) for element in elements if "div" in element]
    for file in files[:FILES_MAX]:
        content = decode_file(text(file["data"]))
        file_texts.append(
            FileText("", "a damaged file")
            if content is None
            else read_file(text(file.get("contentType")), content)
        )
    recognised_texts = [
        text(part.get("valueString"))
        for extension in parts(letter.get("extension"))
        if extension.get("url") == RECOGNISED_TEXT
        for part in parts(extension.get("extension"))
    ]
    headings = [text(element.get(name)) for element in elements for name in ("title", "description")]
    screened_texts = [*headings, *(file_text.text for file_text in file_texts), *recognised_texts]
    linked_count = sum(
        "url" in element and "contentType" in element and "data" not in element for element in elements
    )
    return Review(
        "\n\n".join(filter(None, ((file_text.shown or file_text.text).strip() for file_text in file_texts))),
        list(dict.fromkeys(sensitive_passages("\n\n".join(filter(None, screened_texts))))),
        len(files) > FILES_MAX
        or linked_count > len(binaries)
        or any(facts_of(element).source for element in elements)
        or any(file_text.unread or file_text.images for file_text in file_texts),
    )


def has_same_content(letter: Resource, other: Resource) -> bool:
    """Return whether two versions of a letter or a file say the same, apart from labels and recognised text."""
    contents = ("content", "section", "text", "data", "_data")
    return all(letter.get(name) == other.get(name) for name in contents)


def shortened_copy(
    letter: AddressedLetter,
    original: Resource,
    confirmed_text: str,
    language: Language,
    author: FhirRequester,
    table: Table,
) -> dict[str, Any]:
    """Return the copy to record. The same arguments give the same resource. This is CPU-heavy.

    Raises:
        Refused: `letters.still_sensitive` if the screen would withhold the copy too.
    """
    content = f"{_NOTICES[language]}\n\n{confirmed_text.strip()}\n".encode(errors="replace")
    attachment = {"contentType": "text/plain; charset=utf-8", "data": base64.b64encode(content).decode()}
    signature = {"reference": f"Practitioner/{author.session.identity.hex()}", "display": author.name}
    copy: dict[str, Any] = {
        "resourceType": "DocumentReference",
        "extension": [{"url": SHORTENED_FROM, "valueUri": f"{letter.resource_type}/{letter.record.hex()}"}],
        "identifier": [
            {"system": SHORTENED_FROM, "value": hashlib.sha256(letter.letter + content).hexdigest()}
        ],
        "status": "current",
        "type": _LETTER_TYPE | {"text": _TITLES[language]},
        "subject": {"reference": f"Patient/{letter.patient.hex()}"},
        "author": [{name: value for name, value in signature.items() if value}],
        "description": _TITLES[language],
        "content": [{"attachment": attachment}],
    }
    if original.get("resourceType") == "DocumentReference":
        copy |= {name: original[name] for name in ("date", "docStatus") if name in original}
    (classification,) = classify([SourcedResource(None, copy)], table.with_screening(True))
    if classification.classes != (GENERAL,):
        passages = sensitive_passages(confirmed_text)[:_PASSAGES_QUOTED_MAX]
        quotations = [f"“{passage.text[:_QUOTED_CHARS_MAX]}”" for passage in passages]
        causes = quotations or [reason.because for reason in classification.reasons]
        raise Refused("letters.still_sensitive", "; ".join(causes))
    if not table.screens_letters:  # The import restricts every letter that its author has not labelled.
        copy["meta"] = {"security": [{"system": table.confidentiality_system, "code": "N"}]}
    return copy
