"""Records that arrive after a patient has erased a category."""

from consilium.client.operations.charts import erasure
from consilium.client.operations.records import records
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.records.records import RECORDS
from consilium.testkit.memory.network import HEADER, network, note


async def test_a_record_under_all_sensitive_categories_avoids_the_erased_key():
    async with network() as hospitals:
        patient = hospitals.petra.identity
        target = await records.place_for(hospitals.north, patient, (HIV,))
        await erasure.request(hospitals.patient, "consent-withdrawn", compartment=target.compartment)

        payload = records.Payload(note("result", 0), HEADER, (HIV,))
        imported = await records.import_records(hospitals.north, patient, [payload], unsorted=True)

        await hospitals.catch_up()
        record = await hospitals.north.state(RECORDS, imported.records[0])
        assert record.compartment != target.compartment
        assert {record.compartment, *record.also} == {target.compartment, *target.also}
