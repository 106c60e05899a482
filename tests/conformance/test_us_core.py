"""HAPI's validator accepts converted records and the portal's records under their US Core 6.1.0 profiles."""

import asyncio
import json
import os
import re
import subprocess
from collections import Counter
from datetime import date

import pytest

from consilium.formats.decision_support import Rule
from consilium.formats.decision_support.rules import RuleRow
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.us_core import SERVED
from consilium.gateway.workflows.care_plans import screening
from consilium.gateway.workflows.care_plans.library import EXAMPLES
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.registry import format_readers
from scripts.tooling.distribution import portal_build
from tests.conformance import tools, us_core, validator
from tests.unit.formats.care_plans.examples import applied, read
from tests.unit.gateway.endpoints import PATIENT, FakeCharts, chart_of, served
from tests.unit.gateway.us_core import requirements
from tests.unit.ingest.us_core_cases import ORDINARY_MESSAGES, SPARSE_FILES, SUMMARY

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

SOURCE_ERRORS = {
    # The samples' assigning authorities are not real OIDs.
    r"OIDs must be valid \((1\.2|1\.23|2\.8)\)": r"[A-Z]{3}[-_].*",
    # The table of identifier types has none of these codes.
    "v2-0203#(MRN|NHSNMBR|WEST)'": "MDM-T02-03|PC1-Problem-Update-v2.3.1",
    # US Core's list of states has neither of these codes.
    r"usps\.com/#(NES|AA)\"": "ADT04-23|OUL-R22-02|OUL-R23-01|OUL-R24-01",
    # A vital sign has no time.
    "vs-1": "OML-O21-01",
    # A blood pressure and a height have no unit.
    r"stolic\.value\[x\]\.(unit|system|code): minimum": "Allscripts-C-CDA_101693_.*",
    r"valueQuantity\.(unit|system|code): minimum.*body-height": "Allscripts-C-CDA_101822_.*",
}
"""Maps a pattern for each error in the public files themselves to a pattern for the names of those files."""


@pytest.fixture(scope="module")
def us_core_validator(java_command, test_data, tmp_path_factory):
    """Provide a validator of its own, because US Core's definitions would change the results of other tests."""
    if url := os.environ.get(validator.URL_VARIABLE):
        yield validator.FhirValidator(url)
        return
    folder = tmp_path_factory.mktemp("us-core")
    (definitions := folder / "definitions").mkdir()
    us_core.unpack_definitions(test_data / "us-core" / "us-core-6.1.0.tgz", definitions)
    with validator.private(folder, definitions) as running_validator:
        yield running_validator


def converted(raw):
    """Return the JSON of each record of a file whose type has a profile."""
    content = in_memory(raw.encode() if isinstance(raw, str) else raw)
    reader = next(reader for reader in format_readers() if reader.is_form_of(content))
    records = [
        item.raw for document in reader.read(content) for item in document.items if isinstance(item, Resource)
    ]
    return [record for record in records if us_core.profile_of(json.loads(record))]


async def test_the_validator_rejects_a_record_that_lacks_a_required_element(us_core_validator):
    report = next(record for record in converted(ORDINARY_MESSAGES[1]) if b"DiagnosticReport" in record)
    without_time = {name: value for name, value in json.loads(report).items() if name != "_issued"}
    errors, _ = await us_core.errors_of(us_core_validator, json.dumps(without_time))
    assert any("us-core-9" in error for error in errors)


async def test_records_from_sparse_sources_meet_every_observation_profile_that_is_declared(us_core_validator):
    profiles, failures = set(), []
    for file in (*ORDINARY_MESSAGES, SUMMARY, *SPARSE_FILES):
        for record in converted(file):
            profiles.add(us_core.profile_of(json.loads(record)))
            errors, _ = await us_core.errors_of(us_core_validator, record)
            # The validator accepts only a vital sign's day or moment, and no data-absent reason in its place.
            has_no_day = len(json.loads(record).get("effectiveDateTime", "")) < len("2026-03-10")
            failures += [(error, record[:600]) for error in errors if not ("vs-1" in error and has_no_day)]
    assert not failures
    assert set(SERVED.profiles["Observation"]) <= profiles


async def test_the_portals_records_meet_their_profiles(us_core_validator):
    await asyncio.to_thread(portal_build.install)
    script = tools.HERE.parent / "web" / "portal_records.ts"
    output = await asyncio.to_thread(subprocess.check_output, [portal_build.node(), script], timeout=120)
    row = RuleRow(Rule("schedule"), {"name": "Colonoscopy", "codes": "snomed|73761001"})
    records = [*json.loads(output), screening.proposal_of("item", row, bytes(16), date(2027, 1, 31))]
    records.append(json.loads(encode(applied(read(EXAMPLES / "type-2-diabetes.json")))))
    assert {record["resourceType"] for record in records} == {
        "AllergyIntolerance",
        "CarePlan",
        "Condition",
        "DocumentReference",
        "Observation",
        "ServiceRequest",
    }
    for record in records:
        errors, _ = await us_core.errors_of(us_core_validator, json.dumps(record))
        assert not errors, record


async def test_the_provenance_that_the_gateway_generates_meets_its_profile(us_core_validator):
    async with served(FakeCharts([chart_of(requirements.bundle())])) as endpoint:
        bundle = await endpoint.get(f"Condition?patient={PATIENT.hex()}&_revinclude=Provenance:target")
    provenance = next(entry["resource"] for entry in bundle["entry"] if "target" in entry["resource"])
    assert await us_core.errors_of(us_core_validator, json.dumps(provenance)) == ([], [])


async def test_records_from_public_files_have_only_their_sources_errors(us_core_validator, test_data):
    counts, seen_patterns, failures = Counter(), set(), []
    for path in sorted((*test_data.glob("ccda/*.xml"), *test_data.glob("hl7v2/*.hl7"))):
        listed_patterns = [
            pattern for pattern, names in SOURCE_ERRORS.items() if re.fullmatch(names, path.stem)
        ]
        for record in converted(path.read_bytes()):
            errors, unchecked = await us_core.errors_of(us_core_validator, record)
            counts.update(records=1, with_source_errors=bool(errors), with_unchecked_codes=bool(unchecked))
            for error in errors:
                patterns = {pattern for pattern in listed_patterns if re.search(pattern, error)}
                seen_patterns |= patterns
                failures += [] if patterns else [f"{path.name}: {error}"]
    print(dict(counts))
    assert not failures
    assert seen_patterns == SOURCE_ERRORS.keys()
