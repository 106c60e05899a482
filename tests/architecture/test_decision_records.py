"""The decision records stay few and short, the index lists them all, and every citation names one that exists."""

import re

import pytest

from tests.architecture.docs_fixtures import project_files
from tests.architecture.rules import PROJECT

RECORDS_MAX = 70
WORDS_MAX = 30_000

FOLDER = PROJECT / "docs/adr"
INDEX = FOLDER / "README.md"
RECORDS = sorted(set(FOLDER.glob("*.md")) - {INDEX})
CITATION = re.compile(
    r"adr/(?P<file_name>\d{4}-[\w-]+\.md)"
    r"|(?:adr/|ADR\s+|[Dd]ecision record\s+|[Dd]ecision (?=0\d{3}))(?P<number>\d+)"
)


def broken_citations(text, file_names):
    """Return the citations in a text that name neither one of these records' files nor its number."""
    if not any(word in text for word in ("adr/", "ADR", "ecision record", "ecision 0")):
        return []  # This is much faster than the regular expression.
    numbers = {int(file_name[:4]) for file_name in file_names}
    return [
        citation[0]
        for citation in CITATION.finditer(text)
        if citation["file_name"] not in file_names and int(citation["number"] or 0) not in numbers
    ]


def test_the_records_stay_within_their_limits():
    word_count = sum(len(page.read_text(encoding="utf-8").split()) for page in (INDEX, *RECORDS))
    assert 0 < len(RECORDS) <= RECORDS_MAX, "Merge the records on one subject."
    assert word_count <= WORDS_MAX, "Remove a topic to make room. Do not compress the sentences."


def test_the_index_lists_every_record_once():
    listed_files = re.findall(r"\]\((\d{4}-[^)]+)\)", INDEX.read_text(encoding="utf-8"))
    assert sorted(listed_files) == [record.name for record in RECORDS]


def test_every_record_has_its_own_number_in_its_name_and_title():
    numbers = [int(record.name[:4]) for record in RECORDS]
    assert len(set(numbers)) == len(numbers)
    for number, record in zip(numbers, RECORDS, strict=True):
        assert record.read_text(encoding="utf-8").startswith(f"# ADR {number}: "), record.name


@pytest.mark.integration
def test_every_citation_names_a_record_that_exists():
    file_names = {record.name for record in RECORDS}
    broken = {
        str(path.relative_to(PROJECT)): citations
        for path in project_files()
        if (citations := broken_citations(path.read_text(encoding="utf-8", errors="replace"), file_names))
    }
    assert broken == {}


@pytest.mark.parametrize(
    "form",
    ["docs/adr/{:04}", "adr/{:04}-layers.md", "ADR {}", "ADR {:04}", "decision record {}", "decision {:04}"],
)
def test_the_check_recognises_each_form_of_citation(form):
    file_names = {"0086-layers.md"}
    assert broken_citations(f"See {form.format(86)}.", file_names) == []
    assert len(broken_citations(f"See {form.format(87)}.", file_names)) == 1


def test_the_check_finds_an_outdated_file_name():
    citation = f"adr/{86:04}-packages.md"
    assert broken_citations(citation, {"0086-layers.md"}) == [citation]
