"""Whatever a file has, reading it ends soon: with readings, or with a refusal that names the cause."""

from __future__ import annotations

import json
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st

from consilium.applications.devices.formats.fhir_export import write_observation
from consilium.applications.devices.formats.readers import read
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.series import overview, series_of
from consilium.applications.devices.tests.fhir_fixtures import clock, observation
from consilium.applications.devices.tests.open_mhealth_fixtures import GLUCOSE, HEADER
from consilium.applications.devices.tests.tables_fixtures import SAME
from consilium.ledger.errors import Refused

BERLIN = ZoneInfo("Europe/Berlin")
ODD = [
    None,
    True,
    0,
    -1,
    1e300,
    10**30,
    "",
    "x",
    "9999-12-31",
    "0001-01-01T00:00:00Z",
    "NaN",
    [],
    {},
    [[]],
    {"code": 5},
]
TYPED = "019.,;:-/'\"<|\n\t xTZé²٣\0"
DOCUMENTS = [
    observation(),
    observation(issued="2026-03-02T12:00:00Z", effectivePeriod={"start": "2026-03-02", "end": "2026-03-03"}),
    observation(
        valueSampledData={"origin": {"value": 1, "code": "1"}, "period": 9, "dimensions": 1, "data": "1 2 E"}
    ),
    clock(valueDateTime="2026-03-02T12:00:00Z"),
    GLUCOSE,
    {"header": HEADER | {"acquisition_provenance": {"source_name": "an app"}}, "body": GLUCOSE},
]


def use(raw: bytes) -> None:
    """All that is done with a file."""
    try:
        found = read(raw, BERLIN)
    except Refused:
        return
    for one in found.readings:
        write_observation(one, BERLIN)
    for kind in measurements.KINDS:
        overview(series_of(found.readings, kind), BERLIN, (70, 180))


def places(value: Any, path: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
    """Where something stands in a document."""
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    return [path, *(found for name, one in inner for found in places(one, (*path, name)))][0 if path else 1 :]


@given(st.sampled_from(DOCUMENTS), st.data())
def test_a_document_with_a_mutated_value_never_crashes_the_reader(
    document: dict[str, Any], data: st.DataObject
) -> None:
    changed = json.loads(json.dumps(document))
    *around, last = data.draw(st.sampled_from(places(changed)))
    holder = changed
    for name in around:
        holder = holder[name]
    holder[last] = data.draw(st.sampled_from(ODD))
    use(json.dumps(changed).encode())


@given(st.sampled_from(SAME), st.integers(0, 150), st.integers(0, 4), st.text(TYPED, max_size=4))
def test_a_table_with_a_random_edit_never_crashes_the_reader(
    text: str, place: int, gone: int, typed: str
) -> None:
    use((text[:place] + typed + text[place + gone :]).encode("utf-8", "surrogatepass"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (b"x" * (33 * 1024 * 1024), "the limit is 33554432"),
        (b"time,pulse\n" + b"2026-03-02 08:00,70\n" * 600_000, "more than 250000 rows"),
        (b"time,pulse\n2026-03-02 08:00,1" + b"." * 100_000 + b"x1\n", "no row has a time and a number"),
        (b'{"a":' * 100_000, "nests 100000 levels deep"),
        (b'{"resourceType":"Observation","a":' + b"[" * 100_000, "nests 100001 levels deep"),
        (
            json.dumps(
                observation(
                    valueQuantity=None,
                    valueSampledData={
                        "origin": {"value": 0, "code": "%"},
                        "period": 1,
                        "data": "1 " * 250_000,
                    },
                )
            ).encode(),
            "more than 250000 samples",
        ),
    ],
)
def test_a_file_that_exceeds_a_limit_is_rejected(raw: bytes, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        read(raw, BERLIN)
