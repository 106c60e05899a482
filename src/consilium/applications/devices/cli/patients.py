"""The `consilium devices` commands that assign devices to patients and list or plot their readings."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any, Final

from consilium.appkit import (
    Answer,
    Node,
    anybody,
    argument,
    duration,
    example,
    group,
    option,
    options,
    signed,
    variant,
)
from consilium.applications.devices.cli import output, plot_commands
from consilium.applications.devices.cli.context import (
    BookOption,
    DeviceArgument,
    log_read,
    open_database,
    zone_named,
)
from consilium.applications.devices.cli.past_times import HELP as past_times, PastTime, past
from consilium.applications.devices.database import assignments, device_names, device_zones, patients
from consilium.applications.devices.database.days import StoredReading, gaps, readings
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.devices.workflows import assignment
from consilium.client import Session, lacks_reason
from consilium.contracts.api import DAY_MS, classes
from consilium.ledger.api import Refused, codec

ROWS_MAX: Final = 500

app = group()

PatientOption = Annotated[bytes | None, variant(options.Patient)]
SinceOption = Annotated[
    PastTime | None, option("--since TIME", f"The start time: {past_times}", parser=past, show_default="now")
]


@app.command(
    "list",
    epilog=example(
        "consilium devices list --node demo/node-0", "consilium devices list --silent 24h --node demo/node-0"
    ),
)
@signed(by=anybody)
async def list_(
    session: Session,
    chosen: Node,
    silent: Annotated[
        int,
        option(
            "--silent TIME",
            "Show only devices that have been silent for this long, such as 24h.",
            parser=duration,
            show_default=False,
        ),
    ] = 0,
    *,
    book: BookOption = None,
) -> Answer:
    """List all patients with a device, with the time since contact, the last reading and today's gaps.

    Patients with open alerts come first, followed by those whose device has been silent longest.
    """
    async with open_database(session, chosen, book) as opened_db:
        now_ms = session.clock_ms
        rows, device_count = await opened_db.store.ask(
            partial(patients.rows, now_ms=now_ms, silent_ms=silent, limit=ROWS_MAX)
        )
        await log_read(session, chosen, book, [row.status.person for row in rows])
        return output.device_list(rows, device_count, now_ms, opened_db.zone)


@app.command(
    "readings",
    epilog=example(
        "consilium devices readings --patient ada --node demo/node-0",
        "consilium devices readings 4711 --since 2026-03-02 --node demo/node-0",
    ),
)
@signed(by=anybody)
async def readings_(
    session: Session,
    chosen: Node,
    device: Annotated[
        str | None, argument("[DEVICE]", "Its serial number.", show_default="all of the patient's devices")
    ] = None,
    patient: PatientOption = None,
    since: SinceOption = None,
    *,
    book: BookOption = None,
) -> Answer:
    """List the readings of a patient or device, marking missing, late, duplicate and corrected ones.

    Without `--since`, it lists the last two days.
    """

    shown_patients: list[bytes] = []

    def load_readings(
        transaction: Any, since_ms: int
    ) -> tuple[str, list[StoredReading], list[Any], list[tuple[str, str, int]]]:
        device_id = None if device is None else device_names.require_device(transaction, device)
        patient_ids = [patient] if patient is not None else []
        if device_id is not None and patient is None:
            patient_ids = list(
                {binding.person for binding in assignments.bindings_of(transaction, device_id)}
            )
        if not patient_ids and device_id is None:
            raise Refused("cli.bad_value", "name a patient with --patient, or a device")
        shown_patients.extend(patient_ids)
        patient_readings = [
            reading
            for patient_id in patient_ids
            for reading in readings(
                transaction, assignments.person_of(transaction, patient_id), since_ms, codec.UINT_MAX
            )
            if device_id in (None, reading.device)
        ]
        patient_readings.sort(key=lambda reading: reading.moment_ms)
        title = patient_ids[0].hex() if device_id is None else device_names.label_of(transaction, device_id)
        device_ids = assignments.devices_of(transaction, patient_ids[0]) if device_id is None else [device_id]
        return (
            title,
            patient_readings,
            gaps(transaction, patient_readings),
            assignments.rejection_counts(transaction, device_ids, since_ms),
        )

    async with open_database(session, chosen, book) as opened_db:
        now_ms = session.clock_ms
        since_ms = now_ms - 2 * DAY_MS if since is None else since.ms(now_ms, opened_db.zone)
        title, stored_readings, reading_gaps, rejections = await opened_db.store.ask(
            partial(load_readings, since_ms=since_ms)
        )
        await log_read(session, chosen, book, shown_patients)
        return output.readings(title, stored_readings, reading_gaps, rejections, opened_db.zone)


app.command(
    "plot",
    epilog=example(
        "consilium devices plot --patient ada --out today.png --node demo/node-0",
        "consilium devices plot --patient ada --since 2026-03-02 --days 30 --what pressure --target 90-135 --out "
        "march.png --node demo/node-0",
    ),
)(plot_commands.plot)
app.command("plot-file", epilog=example("consilium devices plot-file glucose.csv --out glucose.png"))(
    plot_commands.plot_file
)


@app.command(
    "bind",
    epilog=example(
        "consilium devices bind 4711 --patient ada --node demo/node-0",
        "consilium devices bind 4711 --patient ada --since 2026-03-02T09:00:00+01:00 --cleared --node demo/node-0",
    ),
)
@signed(by=anybody)
async def bind(
    session: Session,
    chosen: Node,
    device: DeviceArgument,
    patient: options.Patient,
    since: SinceOption = None,
    cleared: Annotated[
        bool,
        option(
            "--cleared", "The device's memory was cleared, so it holds no readings of a previous patient."
        ),
    ] = False,
    sensitivity: Annotated[
        str, option("--class CLASS", "The sensitivity category under which its readings are recorded.")
    ] = classes.NAMES[classes.GENERAL],
    *,
    zone: Annotated[
        str,
        option(
            "--zone ZONE",
            "The time zone of the device's clock, such as Asia/Tokyo, for times that have none.",
            show_default="unchanged, at first the institution's",
        ),
    ] = "",
    book: BookOption = None,
) -> Answer:
    """Assign a device to a patient, so that its readings go into that patient's chart.

    Readings that were taken after the start time and have already arrived are included.
    """
    new_zone = zone_named(zone) if zone else None
    category_code = assignment.category_code(sensitivity)
    await assignment.require_patient(session, patient)
    now_ms = session.clock_ms
    async with open_database(session, chosen, book) as opened_db:
        since_ms = now_ms if since is None else since.ms(now_ms, opened_db.zone)
        binding = Binding(patient, since_ms, is_cleared=cleared, sensitivity=category_code)
        device, similar_names, had_other_patient, included_count, device_zone = await assignment.assign(
            opened_db.store, device, binding, now_ms, new_zone
        )
        lacks_basis = await lacks_reason(session, opened_db.owner.who, patient)
        since_text = output.clock(binding.since_ms, opened_db.zone)
    message = f"{device} is assigned to {patient.hex()} since {since_text}."
    message += f" Its times without a zone are read in {device_zone}." if device_zone else ""
    message += f" {included_count} readings that had already arrived are included." if included_count else ""
    message += f" It is a new device, distinct from {', '.join(similar_names)}." if similar_names else ""
    if had_other_patient and not cleared:
        message += (
            " Another patient had this device before. Readings without a time are rejected until you clear "
            "its memory and bind it again with --cleared."
        )
    if lacks_basis:
        message += (
            " The ledger shows no basis for this institution to write records for this patient, so the "
            "daily records appear as unconfirmed until the patient confirms them. To provide one, the "
            f"patient can sign `consilium records order --patient {patient.hex()} --author "
            f"{opened_db.owner.who.hex()}`."
        )
    json_output = {"device": device, "patient": patient.hex(), "since_ms": binding.since_ms}
    return Answer({**json_output, "taken_up": included_count, "has_reason": not lacks_basis}, message)


@app.command("zone", epilog=example("consilium devices zone 4711 Asia/Tokyo --node demo/node-0"))
@signed(by=anybody)
async def zone_(
    session: Session,
    chosen: Node,
    device: DeviceArgument,
    zone: Annotated[str, argument("ZONE", "A time zone such as Asia/Tokyo, or `institution`.")],
    *,
    book: BookOption = None,
) -> Answer:
    """Set the time zone to assume for a device's timestamps that have no zone. Stored readings do not change."""
    new_zone = None if zone == "institution" else zone_named(zone)

    def write(transaction: Any) -> str:
        device_id = device_names.require_device(transaction, device)
        device_zones.set_zone(transaction, device_id, new_zone)
        return device_names.label_of(transaction, device_id)

    async with open_database(session, chosen, book) as opened_db:
        device = await opened_db.store.change(write)
    zone_label = "the institution's zone" if new_zone is None else new_zone.key
    return Answer(
        {"device": device, "zone": None if new_zone is None else new_zone.key},
        f"{device}: times without a zone will be read in {zone_label}. Stored readings keep their times.",
    )


@app.command("release", epilog=example("consilium devices release 4711 --node demo/node-0"))
@signed(by=anybody)
async def release(
    session: Session,
    chosen: Node,
    device: DeviceArgument,
    at: Annotated[
        PastTime | None,
        option("--at TIME", f"When it was returned: {past_times}", parser=past, show_default="now"),
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """End a device's assignment. Earlier readings still belong to the patient, even if they arrive later.

    To undo an assignment to the wrong patient, pass the minute at which it began in --at.
    """
    now_ms = session.clock_ms
    async with open_database(session, chosen, book) as opened_db:
        until_ms = now_ms if at is None else at.ms(now_ms, opened_db.zone)

        def write(transaction: Any) -> tuple[str, Binding]:
            device_id = device_names.require_device(transaction, device)
            return device_names.label_of(transaction, device_id), assignments.release(
                transaction, device_id, until_ms, now_ms
            )

        device, binding = await opened_db.store.change(write)
        until_text = output.clock(until_ms, opened_db.zone)
    json_output = {"device": device, "patient": binding.person.hex(), "until_ms": until_ms}
    return Answer(
        json_output,
        f"{device} was assigned to {binding.person.hex()} until {until_text}. Clear its memory before you reassign it.",
    )


@app.command("confirm", epilog=example("consilium devices confirm --node demo/node-0"))
@signed(by=anybody)
async def confirm(
    session: Session,
    chosen: Node,
    device: Annotated[
        str | None, argument("DEVICE", "One device's serial number. The default is all devices.")
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Resume monitoring after a restore without the journal, and file the readings that have waited.

    First repeat every assignment and release since the backup, with its original time.
    """
    async with open_database(session, chosen, book) as opened_db:
        device_count, accepted_count = await assignment.confirm(opened_db.store, device)
    return Answer(
        {"confirmed": device_count, "taken_up": accepted_count},
        f"Confirmed devices: {device_count}. Readings that had waited and are now filed: {accepted_count}.",
    )


@app.command("stop", epilog=example("consilium devices stop 4711 --node demo/node-0"))
@signed(by=anybody)
async def stop(session: Session, chosen: Node, device: DeviceArgument, *, book: BookOption = None) -> Answer:
    """Report a device as stolen, lost or broken. Its readings are rejected until it is assigned again."""
    now_ms = session.clock_ms

    def write(transaction: Any) -> str:
        device_id = device_names.require_device(transaction, device)
        assignments.revoke(transaction, device_id, now_ms, now_ms)
        return device_names.label_of(transaction, device_id)

    async with open_database(session, chosen, book) as opened_db:
        device = await opened_db.store.change(write)
    return Answer(
        {"device": device, "stopped_ms": now_ms}, f"{device} is stopped: its readings will be rejected"
    )
