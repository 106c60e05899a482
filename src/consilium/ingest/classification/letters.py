"""Screen a letter: find its categories from its text, files, type and department, and report what was not read.

For example, a discharge summary in a PDF file that says "Stop ramipril" has no category and no unread part, so the
classifier makes it general. The same summary with a scanned page has an unread part, and stays restricted.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import filterfalse
from threading import Lock
from typing import Any, Final

from consilium.client.crypto.part_tags import ORIGINAL_TITLE
from consilium.formats.fhir.values import named_objects, parts, rewritten
from consilium.ingest.classification.file_text import (
    BUSY,
    TEXT_CHARS_MAX,
    TOO_LONG,
    FileText,
    is_plain,
    read_file,
    read_markup,
    read_text,
    with_spaced_words,
)
from consilium.ingest.classification.languages import is_supported_tag, is_supported_text
from consilium.ingest.classification.letter_search import letter_categories
from consilium.ingest.classification.links import (
    SourcedResource,
    is_document,
    plain_reference,
)
from consilium.ingest.classification.table import Table
from consilium.ingest.classification.texts import NAME_CHARS_MAX, is_timestamp, texts_of
from consilium.ingest.classification.word_list import letter_words
from consilium.runtime.cache import BoundedCache

LETTER_TYPES: Final = frozenset(
    {"ClinicalImpression", "Composition", "DiagnosticReport", "DocumentReference"}
)
SCREENED_LABEL: Final = "screened"
"""The header label of a sensitive letter that was screened. It tells a reader which rules explain its categories."""
AUTHOR_CHOICE_SYSTEM: Final = "urn:consilium:categories-chosen"
"""The system of the tag by which an author replaces the categories of a note's text with the note's labels. Its code
is the SHA-256 hash of the file, so the choice does not carry over to an edited text.
"""
FILES_MAX: Final = 20
FILES_CACHED_MAX: Final = 1_024
_ATTACHMENT_ELEMENTS: Final = frozenset(
    {"attachment", "presentedForm", "valueAttachment", "contentAttachment"}
)
_ORIGIN_ELEMENTS: Final = (
    *("assessor", "attester", "authenticator", "author", "custodian", "performer", "resultsInterpreter"),
    *("context", "encounter", "location", "organization", "serviceProvider"),
)
_DEPARTMENT_ELEMENTS: Final = (
    "category",
    "facilityType",
    "practiceSetting",
    "serviceType",
    "specialty",
    "type",
)
_PLACE_TYPES: Final = ("HealthcareService", "Location", "Organization")


@dataclass(slots=True)
class Screening:
    """The categories that a letter's text shows, each with its keyword, an unread part, and its images' hashes.

    `files` has the `file_digest` of each file that a later attempt may read, and whether that needs Tesseract.
    """

    categories: dict[int, str] = field(default_factory=dict)
    unread: str = ""
    images: tuple[str, ...] = ()
    files: tuple[tuple[bytes, bool], ...] = ()

    def include(self, other: Screening) -> None:
        """Add the result for another part of the same letter."""
        self.categories = other.categories | self.categories
        self.unread = self.unread or other.unread
        self.images += other.images
        self.files += other.files

    def accept_images(self, image_hashes: frozenset[str]) -> None:
        """Count these images as read, because the institution has approved them or has recognised their text."""
        self.images = tuple(image for image in self.images if image not in image_hashes)


_screenings_by_digest: Final[BoundedCache[bytes, Screening]] = BoundedCache(FILES_CACHED_MAX)
"""The results for recent files, because a write is classified at the gateway and again in the queue."""
_cache_lock: Final = Lock()


def is_letter(resource: Mapping[str, Any]) -> bool:
    """Return whether the screen applies. It does not apply to the stored original of an HL7 v2 or C-CDA import."""
    return resource.get("resourceType") in LETTER_TYPES and not is_original(resource)


def is_original(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource holds the file from which an import converted other records."""
    return any(
        attachment.get("title") == ORIGINAL_TITLE
        for content in parts(resource.get("content"))
        for attachment in parts(content.get("attachment"))
    )


def is_report_text(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource is an Observation that holds a report's prose, as the text of an ORU message does."""
    return resource.get("resourceType") == "Observation" and (
        len(text := str(resource.get("valueString", ""))) > NAME_CHARS_MAX or not is_plain(text)
    )


def is_narrative(resource: Mapping[str, Any], table: Table) -> bool:
    """Return whether a resource follows all rules for letters. A laboratory's or a structured result does not."""
    if not is_report_text(resource):
        return is_letter(resource) and is_document(resource, table)
    codings = (
        coding for category in parts(resource.get("category")) for coding in parts(category.get("coding"))
    )
    return all(coding.get("code") != "laboratory" for coding in codings)


class LetterScreen:
    """Screens the letters among one patient's resources, which may refer to each other. Methods block."""

    def __init__(self, resources: Sequence[SourcedResource]) -> None:
        self._resources = resources
        self._indexes_by_name: dict[str, list[int]] = {}
        for index, (full_url, resource) in enumerate(resources):
            for name in {
                plain_reference(full_url or ""),
                f"{resource.get('resourceType')}/{resource.get('id')}",
            }:
                self._indexes_by_name.setdefault(name, []).append(index)

    def screen(self, letter: Mapping[str, Any]) -> Screening:
        """Screen a letter's own elements and its files."""
        screening = self.screen_files(letter)
        if has_author_choice(letter):
            screening = Screening()
        elements = list(named_objects(letter))
        narratives = [read_markup(str(element["div"])) for _, element in elements if "div" in element]
        bare_letter = rewritten(letter, _without_content)
        texts = [text for text in texts_of(bare_letter, as_sent=True) if not is_timestamp(text)]
        for text in filterfalse(is_plain, texts):
            screening.include(_screen_text(read_text(text)))
        texts = list(filter(is_plain, texts))
        prose = [text for text in texts if len(text) > NAME_CHARS_MAX or text == letter.get("conclusion")]
        prose += [narrative.text for narrative in narratives]
        unread_part = next((narrative.unread for narrative in narratives if narrative.unread), "")
        screening.include(_screen_text(FileText("\n\n".join(prose), unread_part)))
        names = "\n\n".join(dict.fromkeys(text for text in texts if len(text) <= NAME_CHARS_MAX))
        screening.include(_screen_text(FileText(names), is_prose=False))
        for _, element in elements:
            if isinstance(language := element.get("language"), str) and not is_supported_tag(language):
                screening.include(Screening(unread=f"text in the language {language}"))
        return screening

    def screen_files(self, resource: Mapping[str, Any]) -> Screening:
        """Screen the files that a resource contains or refers to."""
        files, has_all_files = self.files_of(resource)
        screening = Screening(unread="" if has_all_files else "a file that is stored elsewhere")
        if len(files) > FILES_MAX:
            screening.unread = f"more than {FILES_MAX} files"
        for file in files[:FILES_MAX]:
            screening.include(_screen_file(file))
        return screening

    def files_of(self, resource: Mapping[str, Any]) -> tuple[list[Mapping[str, Any]], bool]:
        """Return the elements with the `data` of a resource's files, and whether no file is missing."""
        files: list[Mapping[str, Any]] = []
        has_all_files = True
        for name, element in named_objects(resource):
            if "data" in element and "dimensions" not in element:
                files.append(element)
            elif name in _ATTACHMENT_ELEMENTS and "url" in element:
                targets = self._resolve(element["url"], resource)
                has_all_files &= bool(targets) and all("data" in target for target in targets)
                files += [target for target in targets if "data" in target]
        return files, has_all_files

    def file_indexes(self, letter: Mapping[str, Any]) -> list[int]:
        """Return the positions of the Binary resources that hold a letter's files."""
        return [
            index
            for name, element in named_objects(letter)
            if name in _ATTACHMENT_ELEMENTS and element.get("url")
            for index in self._indexes_by_name.get(plain_reference(str(element["url"])), ())
            if self._resources[index].resource.get("resourceType") == "Binary"
        ]

    def origin_categories(self, letter: Mapping[str, Any]) -> dict[int, str]:
        """Return the categories of a letter's type, and of the department and the visit that it comes from."""
        names: list[str] = []
        categories: dict[int, str] = {}
        unvisited, visited_ids = [letter], {id(letter)}
        while unvisited:
            origin = unvisited.pop()
            concepts = [concept for name in _DEPARTMENT_ELEMENTS for concept in parts(origin.get(name))]
            for _, element in named_objects(concepts):
                labels = [
                    value for key in ("code", "display", "text") if isinstance(value := element.get(key), str)
                ]
                names += [label for label in labels if label != element.get("code")]
                categories |= _department_codes(labels)
            if origin.get("resourceType") in _PLACE_TYPES:
                names.append(str(origin.get("name", "")))
            elif origin.get("resourceType") == "Encounter":
                names += texts_of(origin)
            display = str(origin.get("display", ""))
            # A person's name is not searched, because a doctor may be called Angst.
            names += [display] if letter_words().department_name.search(display) else []
            categories |= _department_codes(re.split(r"[,^/]", display)[:1])
            neighbours = [part for name in (*_ORIGIN_ELEMENTS, "party") for part in parts(origin.get(name))]
            for neighbour in (*neighbours, *self._resolve(origin.get("reference"), letter)):
                if id(neighbour) not in visited_ids and neighbour.get("resourceType") != "Patient":
                    visited_ids.add(id(neighbour))
                    unvisited.append(neighbour)
        return letter_categories("\n\n".join(dict.fromkeys(names))[:TEXT_CHARS_MAX]) | categories

    def _resolve(self, reference: Any, container: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        if not isinstance(reference, str) or not reference:
            return []
        if reference.startswith("#"):
            return [part for part in parts(container.get("contained")) if part.get("id") == reference[1:]]
        indexes = self._indexes_by_name.get(plain_reference(reference), ())
        return [self._resources[index].resource for index in indexes]


def _department_codes(codes: Sequence[str]) -> dict[int, str]:
    categories_by_code = letter_words().department_codes
    return {categories_by_code[code.upper()]: code for code in codes if code.upper() in categories_by_code}


def has_author_choice(letter: Mapping[str, Any]) -> bool:
    """Return whether the author has chosen the categories of exactly this content."""
    chosen_digests = {
        tag.get("code")
        for meta in parts(letter.get("meta"))
        for tag in parts(meta.get("tag"))
        if tag.get("system") == AUTHOR_CHOICE_SYSTEM and meta.get("security")
    }
    return bool(chosen_digests) and all(
        hashlib.sha256(decode_file(str(element.get("data", ""))) or b"").hexdigest() in chosen_digests
        for name, element in named_objects(letter)
        if name in _ATTACHMENT_ELEMENTS or "data" in element
    )


def decode_file(base64_text: str) -> bytes | None:
    """Return a file's bytes, or None if its Base64 is damaged."""
    try:
        return base64.b64decode("".join(base64_text.split()), validate=True)
    except ValueError:
        return None


def file_digest(file: Mapping[str, Any]) -> bytes:
    """Return the hash that identifies an attachment or a Binary with `data`."""
    return hashlib.sha256(f"{file.get('contentType', '')}\0{file['data']}".encode(errors="replace")).digest()


def _screen_file(file: Mapping[str, Any]) -> Screening:
    digest = file_digest(file)
    with _cache_lock:
        if (screening := _screenings_by_digest.get(digest)) is not None:
            return screening
    content_type, content = str(file.get("contentType", "")), decode_file(str(file["data"]))
    screening = _screen_text(
        FileText("", "a damaged file") if content is None else read_file(content_type, content)
    )
    if screening.unread == BUSY or (screening.images and not screening.unread):
        screening.files = ((digest, bool(screening.images)),)
    if screening.unread != BUSY:
        with _cache_lock:
            _screenings_by_digest[digest] = screening
    return screening


def _screen_text(file_text: FileText, *, is_prose: bool = True) -> Screening:
    text, unread_part = file_text.text[:TEXT_CHARS_MAX], file_text.unread
    if len(file_text.text) > TEXT_CHARS_MAX:
        unread_part = TOO_LONG
    elif not unread_part and not is_supported_text(text, is_prose=is_prose):
        unread_part = "text in an unsupported language"
    return Screening(letter_categories(with_spaced_words(text)), unread_part, file_text.images)


def _without_content(value: Any) -> Any:
    """Remove an object's file and narrative, which have readers of their own."""
    if not isinstance(value, dict):
        return value
    return {name: child for name, child in value.items() if name not in ("data", "div")}
