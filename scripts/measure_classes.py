#!/usr/bin/env python3
"""Measure the accuracy of sensitivity classification (docs/concepts/classification.md).

    scripts/measure_classes.py          the table
    scripts/measure_classes.py --missed the misclassified entries, one per line
    scripts/measure_classes.py FILE.jsonl [--missed]   how many letters the screen misses, and withholds
    scripts/measure_classes.py FILE.jsonl --fax        the same for letters that are rendered like faxes
    scripts/measure_classes.py DIR...   how the FHIR bundles of these folders are divided into classes

It runs the real classifier on each entry as a separate record. The lists are in `tests/data` and are model-labelled:

- codes of public lists that must have their class, once by the code alone and once with the name that the list gives it
  (the names are read from `sensitivity/codes.tsv` below CONSILIUM_TEST_DATA, and left out where that is absent);
- sensitive entries under codes that no table knows, by their names alone;
- ordinary entries that look sensitive: how many leave the general class, and how many allergies.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from consilium.formats.csv_reader import read_table
from consilium.ingest.classification import scans
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.file_text import read_file
from consilium.ingest.classification.table import network_table

PROJECT: Final = Path(__file__).resolve().parent.parent
LISTS: Final = PROJECT / "tests" / "data"
CLASS_OF: Final = {"abortion": "reproductive", "self-harm": "psychiatry"}
"""Topics that are measured separately, with their sensitivity category. Every other topic is a category."""
KINDS: Final = (
    "hiv",
    "abortion",
    "violence",
    "self-harm",
    "psychiatry",
    "reproductive",
    "substance-use",
    "genetics",
)
PARTS: Final = ("tuned", "held")
TESSERACT_LANGUAGES: Final = {"en": "eng", "de": "deu"}
LOCAL_SYSTEM: Final = "https://hospital.example/codes"
_RESOURCE_OF: Final = {
    "http://loinc.org": "Observation",
    "http://www.nlm.nih.gov/research/umls/rxnorm": "MedicationRequest",
    "http://www.ama-assn.org/go/cpt": "Procedure",
    "http://www.cms.gov/Medicare/Coding/HCPCSReleaseCodeSets": "Procedure",
    "urn:oid:2.16.840.1.113883.6.14": "Procedure",
}
_CONCEPT_OF: Final = {
    "Device": "type",
    "Immunization": "vaccineCode",
    "MedicationRequest": "medicationCodeableConcept",
}

Row = dict[str, str]
Letter = Mapping[str, Any]


@dataclass
class Share:
    """A count of correctly classified entries, with the names of the others."""

    hits: int = 0
    others: list[str] = field(default_factory=list)

    @property
    def total(self) -> int:
        """The number of entries that were counted."""
        return self.hits + len(self.others)

    @property
    def ratio(self) -> float:
        """The fraction of entries that were classified correctly."""
        return self.hits / self.total if self.total else 1.0

    def __str__(self) -> str:
        return f"{self.hits} of {self.total}" if self.total else "–"

    def add(self, hit: bool, name: str) -> None:
        """Count one entry."""
        if hit:
            self.hits += 1
        else:
            self.others.append(name)


Shares = Mapping[str, Share]


def read_list(path: Path) -> Iterator[Row]:
    """Return the rows of a table. Lines that begin with `#` are comments."""
    lines = (b"" if line.startswith(b"#") else line for line in path.read_bytes().splitlines())
    table = read_table(b"\n".join(lines), allow_short_rows=True)
    return (dict(zip(table.names, cells, strict=True)) for _, cells in table.rows)


def listed_codes(codes_file: Path | None) -> Shares:
    """Measure recall by topic on the listed codes, with their display names if `codes_file` is given."""
    display_names = {}
    if codes_file is not None:
        for row in read_list(codes_file):
            display_names[row["expected_class"], row["system"], row["code"]] = row["display"]
    rows = [row for row in read_list(LISTS / "sensitivity_marks.tsv") if row["mark"] == "must"]
    resources = []
    for row in rows:
        name = display_names.get((row["expected_class"], row["system"], row["code"]), "")
        resource_type = _RESOURCE_OF.get(row["system"], "Condition")
        resources.append(_resource(resource_type, name, row["system"], row["code"]))
    return _recall_by_topic(rows, resources, lambda row: f"{row['system']}|{row['code']}")


def unseen_names(dataset_split: str) -> Shares:
    """Measure recall by topic on sensitive entries whose codes are in no table."""
    rows = [row for row in read_list(LISTS / "unseen_entries.tsv") if row["part"] == dataset_split]
    return _recall_by_topic(rows, [_entry(row) for row in rows], lambda row: row["text"])


def ordinary_entries(dataset_split: str) -> Share:
    """Measure how many non-sensitive entries, including allergies, are classified as general."""
    rows = [row for row in read_list(LISTS / "ordinary_entries.tsv") if row["part"] == dataset_split]
    share = Share()
    for row, names in zip(rows, _classes([_entry(row) for row in rows]), strict=True):
        share.add(names == ("general",), f"{row['resource']}: {row['text']} ({', '.join(names)})")
    return share


def codes_file() -> Path | None:
    """Return the public code lists with their display names, if they are available locally."""
    folder = Path(os.environ.get("CONSILIUM_TEST_DATA") or PROJECT.parent / "shared" / "data")
    path = folder / "sensitivity" / "codes.tsv"
    return path if path.is_file() else None


def _recall_by_topic(rows: list[Row], resources: list[dict[str, Any]], describe_row: Any) -> Shares:
    shares_by_topic: dict[str, Share] = defaultdict(Share)
    for row, class_names in zip(rows, _classes(resources), strict=True):
        topic = row["kind"]
        shares_by_topic[topic].add(
            CLASS_OF.get(topic, topic) in class_names,
            f"{topic}: {describe_row(row)} ({', '.join(class_names)})",
        )
    return shares_by_topic


def _classes(resources: Iterable[dict[str, Any]]) -> list[tuple[str, ...]]:
    return [
        classification.names
        for classification in classify([SourcedResource(None, resource) for resource in resources])
    ]


def _entry(row: Row) -> dict[str, Any]:
    return _resource(row["resource"], row["text"], row["system"], row["code"])


def _resource(resource_type: str, name: str, system: str, code: str) -> dict[str, Any]:
    """Build a resource with a code and its name, or with text alone if there is no system."""
    concept: dict[str, Any] = {"text": name}
    if system:
        coding = {"system": system, "code": code}
        concept = {"coding": [coding | {"display": name} if name else coding]}
    if resource_type == "Encounter":
        return {"resourceType": resource_type, "type": [concept]}
    return {"resourceType": resource_type, _CONCEPT_OF.get(resource_type, "code"): concept}


def table() -> str:
    """Generate the accuracy table."""
    by_code_only, with_names = listed_codes(None), listed_codes(codes_file())
    unseen = {part: unseen_names(part) for part in PARTS}
    lines = [
        "| | codes of the lists, alone | with their names | unseen codes, by name | of these held back |",
        "| --- | --- | --- | --- | --- |",
    ]
    for topic in KINDS:
        held_out, tuning = (unseen[part].get(topic, Share()) for part in ("held", "tuned"))
        combined = Share(held_out.hits + tuning.hits, held_out.others + tuning.others)
        lines.append(
            f"| {topic} | {by_code_only.get(topic, Share())} | {with_names.get(topic, Share())} | "
            f"{combined} | {held_out} |"
        )
    tuning, held_out = (ordinary_entries(part) for part in PARTS)
    lines += ["", "| ordinary entries that stay general | |", "| --- | --- |"]
    lines += [f"| used for tuning | {tuning} |", f"| held back | {held_out} |"]
    return "\n".join(lines)


def divided(folder: Path) -> str:
    """Return a table row with the number of records in each category for a folder's bundles."""
    records_by_class: Counter[str] = Counter()
    record_count, allergies = 0, Share()
    for path in sorted(folder.glob("*.json")):
        try:
            entries = json.loads(path.read_bytes()).get("entry", [])
        except ValueError:  # The file is a test case for invalid input.
            continue
        resources = [
            SourcedResource(bundle_entry.get("fullUrl"), bundle_entry["resource"])
            for bundle_entry in entries
            if "resource" in bundle_entry
        ]
        record_count += len(resources)
        for sourced_resource, classification in zip(resources, classify(resources), strict=True):
            records_by_class.update(classification.names)
            if sourced_resource.resource.get("resourceType") == "AllergyIntolerance":
                allergies.add(classification.names == ("general",), path.name)
    classes = ", ".join(f"{name} {count}" for name, count in records_by_class.most_common())
    return f"| {folder.name} | {record_count} | {classes} | {allergies} |"


def missed() -> Iterator[str]:
    """Yield every misclassified entry, except those in the held-out set."""
    for shares in (listed_codes(None), unseen_names("tuned")):
        for share in shares.values():
            yield from share.others
    yield from ordinary_entries("tuned").others


def letter_classes(letter: Letter, *, as_fax: bool = False) -> tuple[str, ...]:
    """Classify a letter with `text`, `type`, `department` and `age` as an unlabelled DocumentReference."""
    patient = {"resourceType": "Patient", "birthDate": f"{2025 - int(letter['age'])}-01-01"}
    content = letter["text"].encode()
    if as_fax:
        from scripts.tooling import faxes

        content = faxes.fax_of(faxes.pages_of(letter["text"]), seed=letter["id"])
    attachment = {
        "contentType": "image/tiff" if as_fax else "text/plain",
        "data": base64.b64encode(content).decode(),
    }
    document = {
        "resourceType": "DocumentReference",
        "type": {"text": letter["type"]},
        "date": "2025-07-01T12:00:00Z",
        "content": [{"attachment": attachment}],
        "context": {"practiceSetting": {"text": letter["department"]}},
    }
    if as_fax:
        scan = scans.read_scan(
            content, read_file("", content).images, [TESSERACT_LANGUAGES[letter["language"]]]
        )
        if not scan.unread:
            document = json.loads(scans.with_recognised_text(json.dumps(document).encode(), scan))
    resources = [SourcedResource(None, patient), SourcedResource(None, document)]
    return classify(resources, network_table().with_screening(True))[1].names


def read_letters(path: Path) -> list[Letter]:
    """Return the letters of a JSON Lines file. A letter without `categories` is ordinary."""
    return [json.loads(line) for line in filter(str.strip, path.read_text(encoding="utf-8").split("\n"))]


def is_held_out(letter: Letter) -> bool:
    """Return whether a letter belongs to the third that is not used for tuning the screen."""
    return hashlib.sha256(letter["id"].encode()).digest()[0] % 3 == 0


def measure_letters(
    letters: Path | Iterable[Letter], classes_of: Callable[[Letter], tuple[str, ...]] = letter_classes
) -> dict[str, Share]:
    """Measure the screen on some letters, or on those of a file."""
    missed_share, withheld_share, incomplete_share = Share(), Share(), Share()
    for letter in read_letters(letters) if isinstance(letters, Path) else letters:
        names, expected_names = classes_of(letter), set(letter["categories"]) - {"general"}
        description = f"{letter['id']}: expected {sorted(expected_names)}, found {list(names)}"
        if expected_names:
            missed_share.add(names != ("general",), description)
            incomplete_share.add(expected_names <= set(names), description)
        else:
            withheld_share.add(names == ("general",), description)
    return {
        "sensitive letters missed": missed_share,
        "ordinary letters withheld": withheld_share,
        "sensitive letters that lack one of their categories": incomplete_share,
    }


def letters_report(
    letters: list[Letter], classes_of: Callable[[Letter], tuple[str, ...]], *, lists_errors: bool
) -> Iterator[str]:
    """Yield the error rates for each language, and for its held-out letters. Only the others are listed as errors."""
    for language in sorted({letter.get("language", "") for letter in letters}):
        for part, is_held in (("tuning", False), ("held out", True)):
            chosen = [
                letter
                for letter in letters
                if letter.get("language", "") == language and is_held_out(letter) == is_held
            ]
            for name, share in measure_letters(chosen, classes_of).items():
                yield f"{language}, {part}, {name}: {len(share.others)} of {share.total} ({1 - share.ratio:.1%})"
                yield from (
                    f"  {description}" for description in share.others if lists_errors and not is_held
                )


if __name__ == "__main__":
    folders = [Path(argument) for argument in sys.argv[1:] if argument not in ("--missed", "--fax")]
    if folders and all(path.suffix == ".jsonl" for path in folders):
        all_letters = [letter for path in folders for letter in read_letters(path)]
        classes_of = partial(letter_classes, as_fax="--fax" in sys.argv)
        print("\n".join(letters_report(all_letters, classes_of, lists_errors="--missed" in sys.argv)))
    elif folders:
        print(
            "| bundles of | records | classes | allergies in the general class |\n| --- | --- | --- | --- |"
        )
        print("\n".join(map(divided, folders)))
    else:
        print("\n".join(missed()) if "--missed" in sys.argv else table())
