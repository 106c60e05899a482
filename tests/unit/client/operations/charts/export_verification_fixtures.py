"""Fixtures and sample data that `test_export_verification.py` shares with other test modules."""

from consilium.client.continuations import counterpart
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import corrections, records
from consilium.client.operations.records.records import Payload
from consilium.contracts.writing.corrections import VERSIONS_MAX

HEADER = HeaderFields("Observation", "", "application/fhir+json", "urn:uuid:1")


def observation(value):
    return (
        b'{"resourceType": "Observation", "code": {"text": "<script>"}, "valueQuantity": {"value": %b}}'
        % value
    )


async def continue_chain(author, patient):
    """Record a full chain of versions and the version that continues it, and return that version's id."""
    ids = [patient[:15] + bytes([number]) for number in range(VERSIONS_MAX)]
    ids.append(counterpart(ids[-1]))
    versions = [Payload(observation(b"%d" % number), HEADER, record=one) for number, one in enumerate(ids)]
    for some in (versions[:-2], versions[-2:]):
        written = await records.import_records(author, patient, some)
        await author.rpc.wait(written.transactions[-1], certified=True)
    await corrections.correct(author, dict(zip(ids[1:-1], ids, strict=False)))
    return ids[-1]
