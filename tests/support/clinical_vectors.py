"""The test vectors that both the portal's clinical layer and the patient summary must satisfy."""

import json
from decimal import Decimal
from pathlib import Path

NOW_MS = 1_797_768_000_000
"""20 December 2026 at 12:00 UTC, the present of the list vectors."""


def load(name):
    text = (Path(__file__).parents[1] / "vectors" / "clinical" / f"{name}.json").read_text("utf-8")
    return json.loads(text, parse_float=Decimal)


DOSAGES, RESULTS, LISTS = load("dosages"), load("results"), load("lists")
COURSES, DIRECTIVES = load("courses"), load("directives")
