"""`scripts/bench matching`: measure how many patients discovery links, and how many it links falsely.

One hospital has indexed each person's first registration, and another asks with the second. Every query is then
repeated with the right person removed from the index, as when a hospital knows only her twin. Splink gets the same
registrations. docs/concepts/identity.md explains the figures.
"""

from __future__ import annotations

import argparse
import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from consilium.formats.national_identifiers import OfficialNumber
from consilium.formats.person_matching.comparison import has_placeholder_name
from consilium.formats.person_matching.discovery import (
    Demographics,
    combined,
    decide,
    demographics_of,
    demographics_of_number,
    discovery_keys,
    name_terms,
)
from scripts.tooling.benchmark import splink_peer
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.matching_accuracy import family_records, febrl_patient, febrl_rows, febrl_wheel

TARGET_PERCENTS: Final = {"febrl_4": 60, "febrl_4_with_numbers": 83, "families_with_numbers": 96}
SSN_SYSTEM: Final = "http://hl7.org/fhir/sid/us-ssn"


class DataSet(NamedTuple):
    """The indexed registrations and the queries, each by the true person."""

    registered: dict[str, Demographics]
    asked: dict[str, Demographics]


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add("--families", type=int, default=1_000, help="generated households of five (default 1,000)")
    add("--seed", type=int, default=7, help="the seed of the households (default 7)")
    add("--without-splink", action="store_true", help="do not install or run Splink")


def run(options: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    figures: dict[str, Any] = {}
    data_sets = dict(_data_sets(options))
    for name, data_set in data_sets.items():
        figures[name] = {"consilium": measure(data_set)}
        progress(f"{name}: {figures[name]}")
    for name, data_set in () if options.without_splink else data_sets.items():
        splink_figures = splink_peer.measure(data_set.registered, data_set.asked)
        figures[name] |= splink_figures
        progress(f"{name}: {splink_figures}")
    false_links = sum(
        figure["consilium"]["false_links"] + figure["consilium"]["false_links_without_her"]
        for figure in figures.values()
    )
    shares = (
        f"{name}: {figures[name]['consilium']['linked_percent']:.1f}% linked (target {target}%)"
        for name, target in TARGET_PERCENTS.items()
    )
    summary = "\n".join((*shares, f"false links: {false_links} (target 0)"))
    return {"options": option_values(options), "median": figures, "summary": summary}


def measure(data_set: DataSet) -> dict[str, float]:
    """Answer every query as a holder does: find the candidates by their keys, and decide among them."""
    people_by_key: dict[bytes, list[str]] = defaultdict(list)
    term_counts: Counter[str] = Counter()
    for person, registered in data_set.registered.items():
        term_counts.update(name_terms(registered))
        for key in discovery_keys(registered):
            people_by_key[key].append(person)
    total = len(data_set.registered)
    counts: Counter[str] = Counter()
    for person, asked in data_set.asked.items():
        found_people = {found for key in discovery_keys(asked) for found in people_by_key.get(key, ())}
        candidates = {found.encode(): data_set.registered[found] for found in found_people}
        grade, chosen_ids = decide(asked, candidates, partial(_frequency, term_counts, total, set()))
        counts["found"] += person in found_people
        counts["linked"] += grade == "certain" and chosen_ids == [person.encode()]
        counts["false_links"] += grade == "certain" and chosen_ids != [person.encode()]
        counts["reviewed"] += grade == "doubtful"
        counts["placeholder_names"] += has_placeholder_name(asked)
        counts["found_strangers"] += any(_household(found) != _household(person) for found in found_people)
        candidates.pop(person.encode(), None)
        her_terms = name_terms(data_set.registered[person])
        grade, _ = decide(asked, candidates, partial(_frequency, term_counts, total - 1, her_terms))
        counts["false_links_without_her"] += grade == "certain"
        counts["reviewed_without_her"] += grade == "doubtful"
    shares = ("linked", "reviewed", "found", "found_strangers", "placeholder_names", "reviewed_without_her")
    return {
        "queries": len(data_set.asked),
        **{f"{name}_percent": 100 * counts[name] / max(len(data_set.asked), 1) for name in shares},
        **{name: counts[name] for name in ("false_links", "false_links_without_her")},
    }


def families(family_count: int, seed: int, *, has_numbers: bool) -> DataSet:
    """Generate households with twins and juniors. A household's numbers are consecutive, and have no errors."""
    generator = random.Random(seed)
    serials = generator.sample(range(1_000_000), family_count)
    registrations = []
    for person, patient in family_records(family_count, seed):
        household, member = map(int, person.split("-"))
        area, group_and_serial = divmod(serials[household], 10_000)
        number = f"{400 + area}{10 + group_and_serial // 1_000}{group_and_serial % 1_000:03d}{member + 1}"
        identifiers = [{"system": SSN_SYSTEM, "value": number}] if has_numbers else []
        registrations.append((person, demographics_of(patient | {"identifier": identifiers})))
    return _split(registrations)


def _febrl(*, has_numbers: bool) -> DataSet:
    registrations = []
    for row in febrl_rows(febrl_wheel(), "4"):
        # FEBRL's numbers have seven digits, no check digit and typing errors. No real scheme has their format.
        number = demographics_of_number(OfficialNumber("au-national-id", row["soc_sec_id"]))
        demographics = demographics_of(febrl_patient(row))
        registrations.append(
            (row["rec_id"].split("-")[1], combined([demographics, number]) if has_numbers else demographics)
        )
    return _split(registrations)


def _data_sets(options: argparse.Namespace) -> Iterator[tuple[str, DataSet]]:
    yield "febrl_4", _febrl(has_numbers=False)
    yield "febrl_4_with_numbers", _febrl(has_numbers=True)
    yield "families", families(options.families, options.seed, has_numbers=False)
    yield "families_with_numbers", families(options.families, options.seed, has_numbers=True)


def _split(registrations: Iterable[tuple[str, Demographics]]) -> DataSet:
    data_set = DataSet({}, {})
    for person, demographics in registrations:
        (data_set.asked if person in data_set.registered else data_set.registered)[person] = demographics
    return data_set


def _frequency(term_counts: Mapping[str, int], total: int, removed_terms: set[str], term: str) -> float:
    return (term_counts.get(term, 0) - (term in removed_terms) + 1) / (total + 1)


def _household(person: str) -> str:
    return person.partition("-")[0]
