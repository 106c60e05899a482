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
from consilium.applications.devices.cli.context import BookOption, DeviceArgument, opened, zone_named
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
    async with opened(session, chosen, book) as known:
        now_ms = session.clock_ms
        rows, count = await known.book.ask(
            partial(patients.rows, now_ms=now_ms, silent_ms=silent, most=ROWS_MAX)
        )
        return output.listed(rows, count, now_ms, known.zone)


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

    def look(
        file: Any, since_ms: int
    ) -> tuple[str, list[StoredReading], list[Any], list[tuple[str, str, int]]]:
        number = None if device is None else device_names.require_device(file, device)
        people = [patient] if patient is not None else []
        if number is not None and patient is None:
            people = list({one.person for one in assignments.bindings_of(file, number)})
        if not people and number is None:
            raise Refused("cli.bad_value", "name a patient with --patient, or a device")
        found = [
            one
            for who in people
            for one in readings(file, assignments.person_of(file, who), since_ms, codec.UINT_MAX)
            if number in (None, one.device)
        ]
        found.sort(key=lambda one: one.moment_ms)
        title = people[0].hex() if number is None else device_names.label_of(file, number)
        own = assignments.devices_of(file, people[0]) if number is None else [number]
        return title, found, gaps(file, found), assignments.refused(file, own, since_ms)

    async with opened(session, chosen, book) as known:
        now_ms = session.clock_ms
        since_ms = now_ms - 2 * DAY_MS if since is None else since.ms(now_ms, known.zone)
        title, kept, missing, refused = await known.book.ask(partial(look, since_ms=since_ms))
        return output.readings(title, kept, missing, refused, known.zone)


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
    code = assignment.category_code(sensitivity)
    await assignment.require_patient(session, patient)
    now_ms = session.clock_ms
    async with opened(session, chosen, book) as known:
        since_ms = now_ms if since is None else since.ms(now_ms, known.zone)
        binding = Binding(patient, since_ms, is_cleared=cleared, sensitivity=code)
        device, near, was_others, taken, own_zone = await assignment.assign(
            known.book, device, binding, now_ms, new_zone
        )
        unfounded = await lacks_reason(session, known.owner.who, patient)
        since_ = output.clock(binding.since_ms, known.zone)
    said = f"{device} is assigned to {patient.hex()} since {since_}."
    said += f" Its times without a zone are read in {own_zone}." if own_zone else ""
    said += f" {taken} readings that had already arrived are included." if taken else ""
    said += f" It is a new device, distinct from {', '.join(near)}." if near else ""
    if was_others and not cleared:
        said += (
            " Another patient had this device before. Readings without a time are rejected until you clear "
            "its memory and bind it again with --cleared."
        )
    if unfounded:
        said += (
            " The ledger shows no basis for this institution to write records for this patient, so the "
            "daily records appear as unconfirmed until the patient confirms them. To provide one, the "
            f"patient can sign `consilium records order --patient {patient.hex()} --author "
            f"{known.owner.who.hex()}`."
        )
    value = {"device": device, "patient": patient.hex(), "since_ms": binding.since_ms}
    return Answer({**value, "taken_up": taken, "has_reason": not unfounded}, said)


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
    """Set the time zone in which a device writes times that have none. Stored readings do not change."""
    new_zone = None if zone == "institution" else zone_named(zone)

    def write(file: Any) -> str:
        number = device_names.require_device(file, device)
        device_zones.set_zone(file, number, new_zone)
        return device_names.label_of(file, number)

    async with opened(session, chosen, book) as known:
        device = await known.book.change(write)
    shown = "the institution's zone" if new_zone is None else new_zone.key
    return Answer(
        {"device": device, "zone": None if new_zone is None else new_zone.key},
        f"{device}: times without a zone will be read in {shown}",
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
    """End a device's assignment. Earlier readings still belong to the patient, even if they arrive later."""
    now_ms = session.clock_ms
    async with opened(session, chosen, book) as known:
        until_ms = now_ms if at is None else at.ms(now_ms, known.zone)

        def write(file: Any) -> tuple[str, Binding]:
            number = device_names.require_device(file, device)
            return device_names.label_of(file, number), assignments.release(file, number, until_ms, now_ms)

        device, was = await known.book.change(write)
        until = output.clock(until_ms, known.zone)
    value = {"device": device, "patient": was.person.hex(), "until_ms": until_ms}
    return Answer(
        value,
        f"{device} was assigned to {was.person.hex()} until {until}. Clear its memory before you reassign it.",
    )


@app.command("stop", epilog=example("consilium devices stop 4711 --node demo/node-0"))
@signed(by=anybody)
async def stop(session: Session, chosen: Node, device: DeviceArgument, *, book: BookOption = None) -> Answer:
    """Report a device as stolen, lost or broken. Its readings are rejected until it is assigned again."""
    now_ms = session.clock_ms

    def write(file: Any) -> str:
        number = device_names.require_device(file, device)
        assignments.revoke(file, number, now_ms, now_ms)
        return device_names.label_of(file, number)

    async with opened(session, chosen, book) as known:
        device = await known.book.change(write)
    return Answer(
        {"device": device, "stopped_ms": now_ms}, f"{device} is stopped: its readings will be rejected"
    )
