"""File certified doses in their patients' charts, and keep those entries current."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from consilium.appkit import StoreLocation, filing
from consilium.applications.vaccination.formats import fhir
from consilium.applications.vaccination.model.dose import Dose
from consilium.database import Database
from consilium.ledger.api import Tag

APPLICATION: Final = "vaccination"

_ID: Final = Tag("consilium/vaccination/chart/1")


async def file_dose(
    place: Database | StoreLocation, dose: Dose, previous_dose: Dose | None, *, is_requested: bool
) -> None:
    """File a dose if that is requested, or if its previous version was filed here. This is idempotent.

    A dose that the chart already has from another sender is not filed again.
    """
    immunization = _immunization(dose)
    is_new = is_requested and not dose.source
    if previous_dose is not None and _immunization(previous_dose)["id"] != immunization["id"]:
        is_new |= await retract_dose(place, previous_dose)
    await (filing.file if is_new else filing.update)(place, APPLICATION, immunization)


async def retract_dose(place: Database | StoreLocation, dose: Dose) -> bool:
    """Mark a dose as entered in error if it was filed here, and return whether it was."""
    return any(await filing.update(place, APPLICATION, _immunization(dose) | {"status": "entered-in-error"}))


def _immunization(dose: Dose) -> dict[str, Any]:
    vaccination = dose.vaccination
    named_vaccination = replace(vaccination, vaccine=vaccination.vaccine or vaccination.label)
    # A patient has one dose for each day and set of target diseases.
    disease_keys = vaccination.illnesses or (str(vaccination.codes[0]),)
    digest = _ID.digest(dose.account, *(part.encode() for part in (str(vaccination.day), *disease_keys)))
    return fhir.immunization_of(named_vaccination, f"Patient/{dose.account.hex()}") | {
        "id": f"certified-{digest[:16].hex()}"
    }
