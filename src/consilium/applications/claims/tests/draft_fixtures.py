"""A finished Encounter, as the visit application hands it to the claims application."""

from __future__ import annotations

from consilium.appkit import hooks
from consilium.applications.claims.hooks import encounter_receiver
from consilium.applications.claims.workflows.draft_content import CPT, ICD_10_CM

COLD = hooks.Coding(ICD_10_CM, "J06.9", "Acute upper respiratory infection")
DEPRESSION = hooks.Coding(ICD_10_CM, "F32.1", "Major depressive disorder")
OFFICE_VISIT = hooks.Coding(CPT, "99213", "Office visit")


def finish_encounter(database, patient, day, encounter_id=b"first encounter!", **changes):
    encounter = hooks.FinishedEncounter(
        id=encounter_id,
        reference={"reference": "Encounter/1"},
        patient=patient,
        patient_name="Ada Okafor",
        birth_date="1980-02-29",
        clinician=bytes(16),
        clinician_name="Dr. Lee",
        start_ms=0,
        end_ms=1,
        day=day,
        is_video=False,
        diagnoses=(COLD,),
        service=OFFICE_VISIT,
        price=150_00,
        currency="USD",
        is_self_paid=False,
    )
    receive = encounter_receiver(database)
    with database.write() as transaction:
        receive(transaction, encounter._replace(**changes))
