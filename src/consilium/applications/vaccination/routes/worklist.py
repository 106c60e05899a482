"""The routes of the vaccinator's page: list, record, certify and revoke doses."""

from __future__ import annotations

from contextlib import suppress
from datetime import date
from typing import Annotated, Any, Final, Literal

import msgspec

from consilium.appkit import Context, Request, Response, Route, RouteError, terminology_of
from consilium.applications.vaccination import client, contract
from consilium.applications.vaccination.database import doses
from consilium.applications.vaccination.errors import BAD_ENTRY, UNKNOWN_DOSE, UNKNOWN_PATIENT
from consilium.applications.vaccination.formats import cells, fhir, products
from consilium.applications.vaccination.model import certificate, entry, vaccines
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.routes.paths import patient_in_path
from consilium.applications.vaccination.workflows import charts
from consilium.applications.vaccination.workflows.registry import DoseRegistry
from consilium.formats import lean, strict, terminology
from consilium.ledger.api import Refused

ROWS_PER_STATE_MAX: Final = 500
STATES: Final = ("outdated", "awaiting", "certified", "revoked")

Text = Annotated[str, msgspec.Meta(max_length=entry.TEXT_CHARS_MAX)]
Count = Annotated[int, msgspec.Meta(ge=1, le=entry.DOSES_MAX)]


class DoseRow(msgspec.Struct, frozen=True):
    """A dose. It is `outdated` if its record was changed or withdrawn after it was certified."""

    id: str
    patient: str
    name: str
    born: str
    against: str
    vaccine: str
    code: str
    day: date
    dose: int | None
    doses: int | None
    lot: str
    state: Literal["awaiting", "certified", "outdated", "revoked"]
    changed_by: str
    can_retract: bool


class Worklist(msgspec.Struct, frozen=True):
    """The most recent doses. `unread_charts` counts the changed charts that the next requests will read."""

    doses: list[DoseRow]
    is_truncated: bool
    unread_charts: int
    is_permitted: bool


class PatientDoses(msgspec.Struct, frozen=True):
    """A patient's doses by date."""

    name: str
    born: str
    doses: list[DoseRow]


class NewDose(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A dose that was given. `code` is a CVX, ATC or SNOMED CT code, and `expiry` is the lot's last day."""

    patient: Text
    code: Text
    day: date
    lot: Text
    expiry: date | None = None
    vaccine: Text = ""
    dose: Count | None = None
    doses: Count | None = None


class Product(msgspec.Struct, frozen=True):
    """A product's vaccine code from the institution's drug tables. `code` is empty if the product is unknown."""

    code: str


async def worklist(context: Context, request: Request) -> Response:
    """List the most recent doses in each state, starting with those that are outdated or await a certificate."""
    registry = DoseRegistry(context)
    await registry.catch_up()
    unread_charts = await charts.read_changed(registry)
    doses_by_state = await registry.store.run(
        lambda transaction: [doses.recent(transaction, state, ROWS_PER_STATE_MAX) for state in STATES]
    )
    visible_accounts = await context.visible({dose.account for group in doses_by_state for dose in group})
    sorted_doses = (
        dose
        for group in doses_by_state
        for dose in sorted(group, key=lambda dose: dose.vaccination.day, reverse=True)
    )
    rows = [_row(registry, dose) for dose in sorted_doses if dose.account in visible_accounts]
    is_truncated = any(len(group) == ROWS_PER_STATE_MAX for group in doses_by_state)
    return Response(
        Worklist(rows, is_truncated, unread_charts, await _is_permitted(registry)),
        patients=sorted(visible_accounts),
    )


async def of_patient(context: Context, request: Request) -> Response:
    """Read a patient's chart, and list their doses."""
    registry, account = DoseRegistry(context), await patient_in_path(context, request)
    async with registry.locked(account) as accounts:
        await charts.read_merged(registry, accounts)
        stored_doses = [dose for member in accounts for dose in await registry.of_patient(member)]
    rows = [_row(registry, dose) for dose in charts.without_copies(stored_doses)]
    rows.sort(key=lambda row: (row.day, row.against))
    name = (await context.names([account])).get(account, "")
    born = (await charts.patient_of(registry, account)).get("birthDate", "")
    return Response(PatientDoses(name, born, rows), patients=accounts)


async def record(context: Context, request: Request) -> Response:
    """File a dose in the patient's chart, and add the dose to the worklist without certifying it."""
    registry, new_dose = DoseRegistry(context), request.value
    if (account := await context.account(new_dose.patient)) is None:
        raise RouteError(UNKNOWN_PATIENT("there is no such patient"), 422, field="patient")
    immunization = _immunization(new_dose, account, context.caller.name)
    with strict.collect():
        vaccination, name = fhir.read_dose(immunization, await charts.patient_of(registry, account), None)
    entry.require_plausible(vaccination, await client.last_day(context.session))
    dose = Dose(account, vaccination, name)
    async with registry.locked(account) as accounts:
        await charts.read_merged(registry, accounts)
        stored_dose = await registry.get(registry.id_of(await registry.in_stored_account(dose)))
        if stored_dose is not None and stored_dose.state != "revoked":
            if stored_dose.vaccination != vaccination:
                error = BAD_ENTRY("the patient already has another record of this vaccination on that day")
                raise RouteError(error, 409, field="day")
            return Response(_row(registry, stored_dose), 200, patients=[stored_dose.account])
        dose = msgspec.structs.replace(dose, order=_filed_id(registry, dose))
        await context.file({**immunization, "id": dose.order})
        return Response(_row(registry, await registry.put(dose)), patients=[account])


async def retract(context: Context, request: Request) -> Response:
    """Mark a dose that `record` filed as entered in error, and take it off the worklist."""
    registry = DoseRegistry(context)
    account = (await _dose_in_path(registry, request)).account
    async with registry.locked(account):
        dose = await _dose_in_path(registry, request)
        if not _row(registry, dose).can_retract:
            error = BAD_ENTRY(
                "revoke the certificate first, or correct the record in the system that sent it"
            )
            raise RouteError(error, 409)
        vaccination = dose.vaccination
        new_dose = NewDose(
            "",
            ",".join(map(str, vaccination.codes)),
            vaccination.day,
            vaccination.lot,
            vaccine=vaccination.vaccine,
        )
        immunization = _immunization(new_dose, account, "")
        await context.file({**immunization, "id": dose.order, "status": "entered-in-error"})
        await registry.discard(dose)
    return Response(None, patients=[account])


async def certify(context: Context, request: Request) -> Response:
    """Certify a dose as its chart now describes it. This also corrects an outdated dose or reinstates a revoked one."""
    registry = DoseRegistry(context)
    account = (await _dose_in_path(registry, request)).account
    async with registry.locked(account):
        chart_doses_by_id = {
            registry.id_of(filed_dose): filed_dose for filed_dose in await charts.read(registry, account)
        }
        stored_dose = await _dose_in_path(registry, request)
        chart_dose = chart_doses_by_id.get(registry.id_of(stored_dose))
        if stored_dose.is_outdated and (chart_dose is None or not stored_dose.source):
            raise BAD_ENTRY("the record of this dose was withdrawn, so the dose cannot be certified")
        is_current = stored_dose.state == "certified" and not stored_dose.is_outdated
        dose = (
            stored_dose if is_current else (await registry.certify(chart_dose or stored_dose, "reinstate"))[0]
        )
        await registry.file_cards(account)
    return Response(_row(registry, dose), patients=[account])


async def certificate_file(context: Context, request: Request) -> Response:
    """Return the holder's file of a valid certificate, with which they can disclose single fields or claim a reward."""
    registry = DoseRegistry(context)
    dose = await _dose_in_path(registry, request)
    holder_certificate = await client.certificate_of(
        context.session, dose.vaccination, patient_secrets=registry.secrets_of(dose)
    )
    return Response(certificate.write(holder_certificate), patients=[dose.account])


async def revoke(context: Context, request: Request) -> Response:
    """Withdraw a dose's certificate on the ledger, and revoke the cards that attest it."""
    registry = DoseRegistry(context)
    account = (await _dose_in_path(registry, request)).account
    async with registry.locked(account):
        dose = await registry.revoke(await _dose_in_path(registry, request))
        await registry.file_cards(account)
    return Response(_row(registry, dose), patients=[account])


async def product(context: Context, request: Request) -> Product:
    """Look up a scanned GTIN. Raises `vaccination.bad_entry` if the tables say that it is not a vaccine."""
    drugs = await terminology_of(context.database)
    try:
        with strict.collect():
            codes = products.vaccine_codes([(terminology.GTIN, request.path["gtin"])], drugs)
    except ValueError as error:
        raise BAD_ENTRY(str(error)) from None
    return Product(str(codes[0]) if codes else "")


async def _is_permitted(registry: DoseRegistry) -> bool:
    try:
        await registry.require_permit()
    except Refused as error:
        if error.code != contract.NOT_PERMITTED.code:
            raise
        return False
    return True


async def _dose_in_path(registry: DoseRegistry, request: Request) -> Dose:
    dose_id = b""
    with suppress(ValueError):
        dose_id = bytes.fromhex(request.path["id"])
    dose = await registry.get(dose_id)
    if dose is None or not await registry.context.visible([dose.account]):
        raise UNKNOWN_DOSE()
    return dose


def _immunization(new_dose: NewDose, account: bytes, vaccinator: str) -> dict[str, Any]:
    try:
        codes = cells.codes_of(new_dose.code)
    except ValueError as error:
        raise RouteError(BAD_ENTRY(str(error)), 422, field="code") from None
    if new_dose.expiry is not None and new_dose.expiry < new_dose.day:
        raise RouteError(BAD_ENTRY(f"the lot expired on {new_dose.expiry}"), 422, field="expiry")
    if new_dose.doses is not None and new_dose.dose is None:
        raise RouteError(
            BAD_ENTRY("enter a dose number when you enter the total number of doses"), 422, field="dose"
        )
    codings = [{"system": vaccines.SYSTEMS[code.system], "code": code.code} for code in codes]
    protocol = {"doseNumberPositiveInt": new_dose.dose, "seriesDosesPositiveInt": new_dose.doses}
    resource = {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": {"coding": codings, "text": new_dose.vaccine.strip() or fhir.default_name(codes)},
        "patient": {"reference": f"Patient/{account.hex()}"},
        "occurrenceDateTime": new_dose.day.isoformat(),
        "primarySource": True,
        "lotNumber": new_dose.lot.strip(),
        "expirationDate": new_dose.expiry and new_dose.expiry.isoformat(),
        "performer": [{"actor": {"display": vaccinator}}],
        "protocolApplied": [protocol],
    }
    return dict(lean(resource))


def _filed_id(registry: DoseRegistry, dose: Dose) -> str:
    return f"dose-{registry.id_of(dose).hex()}"


def _row(registry: DoseRegistry, dose: Dose) -> DoseRow:
    vaccination = dose.vaccination
    return DoseRow(
        id=registry.id_of(dose).hex(),
        patient=dose.account.hex(),
        name=vaccination.name,
        born=vaccination.birth_date,
        against=vaccination.label,
        vaccine=vaccination.vaccine,
        code=" ".join(map(str, vaccination.codes)),
        day=vaccination.day,
        dose=vaccination.dose,
        doses=vaccination.doses,
        lot=vaccination.lot,
        state="outdated" if dose.is_outdated and dose.state == "certified" else dose.state,
        changed_by=dose.changed_by,
        can_retract=dose.state != "certified" and dose.order == _filed_id(registry, dose),
    )


ROUTES: Final = (
    Route(
        "GET",
        "doses",
        worklist,
        "read",
        "List recent doses, including those that await a certificate.",
        returns=Worklist,
    ),
    Route(
        "POST",
        "doses",
        record,
        "record",
        "Record a dose in the chart.",
        body=NewDose,
        returns=DoseRow,
        status=201,
    ),
    Route("DELETE", "doses/{id}", retract, "record", "Mark a recorded dose as entered in error.", status=204),
    Route("POST", "doses/{id}/certificate", certify, "certify", "Certify a recorded dose.", returns=DoseRow),
    Route(
        "POST",
        "doses/{id}/revocation",
        revoke,
        "revoke",
        "Revoke a dose's certificate and cards.",
        returns=DoseRow,
    ),
    Route("GET", "patients/{id}/doses", of_patient, "read", "List a patient's doses.", returns=PatientDoses),
    Route("GET", "products/{gtin}", product, "record", "Find the vaccine code of a GTIN.", returns=Product),
    Route(
        "GET",
        "doses/{id}/certificate",
        certificate_file,
        "issue",
        "Get the holder's certificate file.",
        produces="application/octet-stream",
    ),
)
