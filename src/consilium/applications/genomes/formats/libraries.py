"""Import the libraries of the optional extra `genomes` when they are first needed."""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec
from typing import Any

from consilium.applications.genomes.errors import EXTRA_MISSING


def is_installed() -> bool:
    """Return whether this installation can read VCF files."""
    return find_spec("pysam") is not None


def library(name: str) -> Any:
    """Import and return a module of the optional extra `genomes`. Raises Refused `genomes.extra_missing`."""
    try:
        return import_module(name)
    except ImportError:
        package = name.partition(".")[0]
        raise EXTRA_MISSING(
            f"{package} is not installed; run `pip install '.[genomes]'` in a clone of Consilium"
        ) from None


def pysam() -> Any:
    """Return pysam with htslib's log turned off, because its messages quote the lines of a genome."""
    module = library("pysam")
    module.set_verbosity(0)
    return module
