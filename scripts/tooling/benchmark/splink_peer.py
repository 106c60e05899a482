"""Install Splink into a folder of its own, and measure it on the registrations of `scripts/bench matching`."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from consilium.formats.person_matching.discovery import Address, Demographics, PersonName

PACKAGES: Final = ("splink==5.0.0", "duckdb==2.0.1", "pyarrow==27.0.0", "sqlglot==30.41.0")
THRESHOLDS: Final = (0.99, 0.999999)
"""The match probabilities from which a pair counts as linked."""
TIMEOUT_S: Final = 600
_PROGRAM: Final = Path(__file__).with_name("splink_program.py")


def measure(
    registered: Mapping[str, Demographics], asked: Mapping[str, Demographics]
) -> dict[str, dict[str, float]]:
    """Return Splink's figures for each threshold. A query links to its most probable candidate."""
    tables = [[_row(*registration) for registration in side.items()] for side in (asked, registered)]
    output = subprocess.run(
        [sys.executable, "-P", "-S", str(_PROGRAM), str(min(THRESHOLDS))],
        input=json.dumps(tables).encode(),
        env=os.environ | {"PYTHONPATH": str(_installed())},
        stdout=subprocess.PIPE,
        check=True,
        timeout=TIMEOUT_S,
    ).stdout
    pairs: list[tuple[float, str, str]] = sorted(json.loads(output.splitlines()[-1]))
    figures: dict[str, dict[str, float]] = {}
    for threshold in THRESHOLDS:
        links = [(person, candidate) for probability, person, candidate in pairs if probability >= threshold]
        best_candidates = dict(links)
        linked = sum(person == candidate for person, candidate in best_candidates.items())
        figures[f"splink_at_{threshold}"] = {
            "linked_percent": 100 * linked / len(asked),
            "false_links": len(best_candidates) - linked,
            "false_links_without_her": len({person for person, candidate in links if person != candidate}),
        }
    return figures


def _row(person: str, demographics: Demographics) -> dict[str, str | None]:
    name, address = (
        next(iter(demographics.names), PersonName()),
        next(iter(demographics.addresses), Address()),
    )
    columns = {
        "given": name.given,
        "family": name.family,
        "born": demographics.birth_date,
        "street": "".join(address.lines[:1]),
        "city": address.city,
        "postal_code": address.postal_code,
        "sex": demographics.sex,
        "suffix": str(demographics.suffix or ""),
        "birth_order": str(demographics.birth_order or ""),
        "telephone": "".join(demographics.telephones[:1]),
        "national_number": "".join(number.text for number in demographics.numbers[:1]),
    }
    return {"unique_id": person, "person": person} | {
        column: text.casefold() or None for column, text in columns.items()
    }


def _installed() -> Path:
    """Return the folder with the pinned packages, after installing them if the cache lacks them."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "consilium" / "splink"
    folder = cache / hashlib.sha256(repr((PACKAGES, sys.version_info[:2])).encode()).hexdigest()[:12]
    if not folder.is_dir():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as temporary_folder:
            target = Path(temporary_folder, "packages")
            options = ["--quiet", "--no-deps", "--no-compile", "--only-binary=:all:", "--target", str(target)]
            command = [sys.executable, "-m", "pip", "install", *options, *PACKAGES]
            subprocess.run(command, check=True, timeout=TIMEOUT_S, stdout=sys.stderr)
            target.rename(folder)
    return folder
