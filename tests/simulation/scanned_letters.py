"""Send scanned letters by HL7 v2 on a simulated network, and read them at another hospital with the ordinary consent.

Usage: `python -m tests.simulation.scanned_letters`. The simulator needs a process of its own.
"""

import base64
from unittest.mock import patch

from consilium.ingest.classification import file_text
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, people
from scripts.tooling import faxes
from tests.simulation.medication_states import FINISHED, Patient
from tests.unit.ingest.classification.pdf_files import pdf

ORDINARY = "We treated your patient for pneumonia, and she went home today.\nPlease stop ramipril."


async def send(patient, number, *contents):
    world = patient.world
    segments = [
        f"TXA|1|18842-5^Discharge summary^LN||||||||||{number}|||||AU",
        *(
            f"OBX|{position}|ED|18842-5^Discharge summary^LN||^AP^^Base64^{base64.b64encode(content).decode()}||||||F"
            for position, content in enumerate(contents, 1)
        ),
    ]
    inputs.next_second(world)
    message = inputs.hl7_message(world, world.person(patient.name), "MDM^T02", number, segments)
    await inputs.send_message(world.institution("North"), message)
    await patient.wait()


async def readable_files(patient):
    for _ in range(6):
        await patient.wait(3)
    documents = await patient.search("DocumentReference")
    return [base64.b64decode(document["content"][0]["attachment"]["data"]) for document in documents]


async def play(_, world, story):
    north = world.institution("North")
    north.configure({"intake.screen_letters": True, "intake.scan_languages": ["eng"]})
    await north.restart_gateway()
    await people.hire(world, "South-prescriber", "South", "clinician")
    ada = await Patient.enrol(world, "Ada")
    await inputs.register_number(world, "North", "Ada")
    ordinary, sensitive = (
        faxes.fax_of(faxes.pages_of(text)) for text in (ORDINARY, f"{ORDINARY}\nShe takes dolutegravir.")
    )
    await send(ada, "D1", ordinary)
    await send(ada, "D2", sensitive)
    assert await readable_files(ada) == [ordinary]
    await send(ada, "D1", ordinary)
    assert await readable_files(ada) == [ordinary]

    delayed = pdf("Please check her kidney function in one week.")
    with patch.object(file_text, "READER_TIMEOUT_S", 0):
        await send(ada, "D3", delayed)
        assert await readable_files(ada) == [ordinary]
    await ada.wait(60)
    assert set(await readable_files(ada)) == {ordinary, delayed}

    first, second = (faxes.fax_of(faxes.pages_of(f"{ORDINARY}\nThis is page {number}.")) for number in (1, 2))
    await send(ada, "D4", first, second)
    assert set(await readable_files(ada)) == {ordinary, delayed, first}
    print(FINISHED)


if __name__ == "__main__":
    with patch.object(runner._Run, "_live", play):
        print(runner.run_story(1, []).detail)
