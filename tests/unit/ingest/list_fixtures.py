"""Lists of allergies and diagnoses whose entries share a catch-all code."""

from contextlib import contextmanager
from unittest.mock import patch

from tests.unit.ingest.correction_cases import adt


def allergies(hour, *names, reaction="Anaphylaxis"):
    return adt(hour, *(f"AL1|{at}|DA|99999^{name}^L|SV|{reaction}" for at, name in enumerate(names, 1)))


def diagnoses(hour, *names):
    entries = (f"DG1|{at}||99999^{name}^L" for at, name in enumerate(names, 1))
    return adt(hour, f"PV1|1|I{'|' * 17}V1", *entries)


LISTS = {"AllergyIntolerance": allergies, "Condition": diagnoses}


@contextmanager
def earlier_release():
    """Know an entry only by its position, and keep no hash of its name."""
    with patch("consilium.ingest.matching.fingerprints.LISTED_TYPES", ()):
        yield


async def names(sources, kind):
    return sorted(name_of(resource) for _, resource in await sources.chart(kind) if "code" in resource)


def name_of(resource):
    return resource["code"]["coding"][0]["display"]
