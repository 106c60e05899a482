"""`scripts/bench peers --against`: show whether the ratios to HAPI FHIR or CometBFT are worse than another version's.

Both versions would be divided by the same figure of the peer, so only Consilium runs. A result above 1 is worse.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any, Final

from scripts.tooling.benchmark.checkouts import alternate, ratio_range
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import Progress, median

PROGRAM: Final = Path(__file__).with_name("peers_program.py")


def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    arguments = ("hapi", options.scale) if options.fhir else ("cometbft", options.seconds)
    rounds = list(alternate(options.against, options.rounds, progress, PROGRAM, *arguments))
    summary = "\n".join(f"{load}: {ratio_range(rounds, 'ratio', load)}" for load in rounds[0]["ratio"])
    return {"options": option_values(options), "rounds": rounds, "median": median(rounds), "summary": summary}
