"""`consilium consent import` and `export`: convert between ledger consents and FHIR Consent files."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import tzinfo
from pathlib import Path
from typing import Annotated, Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import typer

from consilium.appkit.cli import naming, options
from consilium.appkit.cli.inputs import identity_id, wall_ms
from consilium.appkit.cli.nodes import Node
from consilium.appkit.cli.output import Answer, Report, example
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.appkit.cli.signing import Made, committed, person, signed
from consilium.cli.consent.conditions import custodian_clients, report_undelivered
from consilium.cli.consent.options import CategoryWallet, CheckOption
from consilium.cli.context.nodes import Target
from consilium.client.crypto.envelope import reference_tag
from consilium.client.crypto.obligations import open_conditions
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.network.history import consents_of, events_of
from consilium.client.operations.records import records
from consilium.client.rpc import EventAt
from consilium.client.session import Session
from consilium.client.user_files import write_json
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import CONSENTS, GRANTED, Consent, GrantConsent
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.kernel.settings import DEFAULTS, SETTINGS
from consilium.gateway.consent.actors import identities_in, reference_of_identity, references_in
from consilium.gateway.consent.description import sentences
from consilium.gateway.consent.fhir_export import write_consent
from consilium.gateway.consent.fhir_import import DEFAULT_PURPOSES, Draft, Known, read_consent
from consilium.gateway.consent.intake import CONSENT_BYTES_MAX, original_payload
from consilium.gateway.consent.normalisation import consent_from_json
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.runtime import files


def join(app: typer.Typer) -> None:
    """Add the import and export commands to a group."""
    app.command(
        "import",
        epilog=example(
            "consilium consent import consent.json --node demo/node-0 --wallet ada.wallet --check",
            "consilium consent import consent.json --node demo/node-0 --wallet ada.wallet "
            "--name 'Organization/7=St. Anna'",
        ),
    )(import_)
    app.command(
        "export",
        epilog=example(
            "consilium consent export 77a1… --node demo/node-0 --wallet ada.wallet --out consent.json"
        ),
    )(export)


# --- import -----------------------------------------------------------------------------------------------------------


def _names(
    names: Annotated[
        list[str] | None,
        option(
            "--name REFERENCE=NAME|ID",
            "Map a reference in the file to an identity, such as 'Practitioner/7=Dr Lee'. Repeatable.",
        ),
    ] = None,
) -> dict[str, bytes]:
    found = {}
    for one in names or []:
        reference, is_given, name = one.rpartition("=")
        if not is_given or not reference:
            raise Refused(
                "cli.bad_value", f"--name: {one[:100]!r} must have the form REFERENCE=NAME or REFERENCE=ID"
            )
        found[reference.strip()] = identity_id(name.strip())
    return found


def _zone(
    zone: Annotated[
        str, option("--zone ZONE", "The time zone of the file's dates, such as Europe/Berlin.")
    ] = "UTC",
) -> tzinfo:
    try:
        return ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise Refused("cli.bad_value", f"--zone: {zone[:64]!r} is not a known time zone") from None


@signed(by=person)
async def import_(
    session: Session,
    report: Report,
    file: Annotated[Path, argument("FILE", "A FHIR R4 Consent in JSON.")],
    patient: Annotated[
        bytes | None,
        variant(
            options.Patient,
            "The patient, if the signer acts as a representative.",
            show_default="the signer",
        ),
    ] = None,
    names: Annotated[dict[str, bytes], Made(_names)] = {},  # noqa: B006
    policies: Annotated[
        list[str] | None,
        option(
            "--policy URI",
            "Accept a policy that the file refers to as adding no further rules. Repeatable.",
        ),
    ] = None,
    zone: Annotated[tzinfo | None, Made(_zone)] = None,
    knowing: CategoryWallet = None,
    custodian: options.Custodian = None,
    check: CheckOption = False,
    *,
    chosen: Node,
) -> Answer:
    """Grant the consent in a FHIR Consent file, either completely or not at all.

    The patient or a representative signs it. Before signing, the command describes the consent in sentences and
    lists anything that it had to reinterpret. If --node is a folder, its institution stores the file as an
    encrypted record. If an identical consent is already in force, nothing new is granted.
    """
    raw = files.read_bounded(file, CONSENT_BYTES_MAX)
    resource = consent_from_json(raw)
    whose = patient or session.identity
    class_map = await records.class_map_from(session, knowing or session.wallet)
    settled = await session.state(SETTINGS) or DEFAULTS
    patients, notes = _people(resource, names, whose, session.identity)
    known = Known(
        patient=whose,
        class_map=class_map,
        parties={**identities_in(resource), **names},
        patients=patients,
        policies=frozenset(policies or []),
        zone=zone or ZoneInfo("UTC"),
        default_purposes={**DEFAULT_PURPOSES, "patient-privacy": tuple(settled.policy_purposes)},
    )
    draft = read_consent(resource, known, await session.tip_ms())
    if draft.performer != session.identity:
        raise Refused("consent.not_the_patient", f"the Consent was signed by {draft.performer.hex()}")
    told = sentences(draft, class_map, {reference_tag(one): one for one in references_in(resource)})
    notes += draft.notes
    value: dict[str, Any] = {"patient": whose.hex(), "says": told, "notes": notes}
    if check:
        return Answer(value, "\n".join([*told, *notes]))
    for one in (*told, *notes):
        report.note(naming.current().readable(one))
    before = await _granted_before(session, draft)
    if before is not None:
        stands, at = before
        place = {
            "transaction": at.event.transaction.hex(),
            "height": at.cursor.height,
            "time_ms": at.event.time_ms,
        }
        kept = None if stands.source is None else stands.source.hex()
        return Answer(
            {"consent": stands.consent.hex(), "source": kept, **value, **place},
            f"consent {stands.consent.hex()} already matches {file}: nothing was granted again",
        )
    missing: list[bytes] = []
    async with custodian_clients(session, custodian) as vaults:
        source = None
        if isinstance(chosen, Target) and chosen.config is not None and _has_restricted(class_map):
            desk = Session(
                session.rpc, session.genesis, chosen.institution(), clock_ms=wall_ms, certified=True
            )
            imported = await records.import_records(
                desk, whose, [original_payload(raw)], class_map=class_map, vaults=vaults
            )
            (source,) = imported.records
        else:
            report.note(
                f"the ledger stores the rules from {file}, but not the file itself: keep your own copy"
            )
        consent, done = await consenting.grant_provisions(
            session,
            draft.provisions,
            patient=whose,
            conditions=draft.conditions,
            vaults=vaults,
            source=source,
            transferable=draft.transferable,
            on_undelivered=missing.extend,
        )
    undelivered = report_undelivered(report, missing)
    kept = None if source is None else source.hex()
    return Answer(
        {"consent": consent.hex(), "source": kept, "undelivered": undelivered, **value, **committed(done)},
        f"consent {consent.hex()} is granted from {file}",
    )


async def _granted_before(session: Session, draft: Draft) -> tuple[GrantConsent, EventAt] | None:
    """Return an identical active or pending consent, so that importing a file twice grants only one."""
    time_ms = await session.tip_ms()
    lines = await consents_of(session.rpc, draft.patient)
    in_force = {one.consent for one in lines if one.standing(time_ms) in ("active", "pending")}
    async for item in events_of(session.rpc, (GRANTED.name,), draft.patient):
        granted = codec.decode(item.event.data, GrantConsent, EVENT_BYTES_MAX)
        if (
            granted.consent in in_force
            and granted.patient == draft.patient
            and granted.provisions == list(draft.provisions)
            and granted.transferable == draft.transferable
            and await _are_conditions(session, granted, draft.conditions)
        ):
            return granted, item
    return None


async def _are_conditions(session: Session, granted: GrantConsent, conditions: Sequence[Condition]) -> bool:
    """Return whether a consent has these conditions. Conditions that the signer cannot decrypt count as different."""
    if granted.obligations is None or not conditions:
        return granted.obligations is None and not conditions
    try:
        return list(await _decrypt_conditions(session, [granted.consent], granted.obligations)) == list(
            conditions
        )
    except Refused:
        return False


def _people(
    resource: dict[str, Any], names: dict[str, bytes], whose: bytes, signer: bytes
) -> tuple[dict[str, bytes], list[str]]:
    """Map the file's patient and performer references to identities, with a note for each assumption."""
    found, notes = {**identities_in(resource), **names}, []
    performers = resource.get("performer")
    people = [(resource.get("patient"), whose), *((one, signer) for one in performers or [])]
    for one, meant in people:
        reference = one.get("reference") if isinstance(one, dict) else None
        if isinstance(reference, str) and reference not in found:
            found[reference] = meant
            notes.append(f"{reference} in the file is assumed to be {meant.hex()}")
    return found, notes


def _has_restricted(class_map: ClassMap) -> bool:
    return any(class_map.class_of(one.compartment) == RESTRICTED for one in class_map.entries)


# --- export -----------------------------------------------------------------------------------------------------------


@signed(by=person)
async def export(
    session: Session,
    report: Report,
    consent: options.Consent,
    out: options.OutFile,
    knowing: CategoryWallet = None,
) -> Answer:
    """Export a consent as a FHIR R4 Consent that `consent import` can read back."""
    held = await session.state(CONSENTS, consent)
    if held is None:
        raise Refused("consent.unknown", consent.hex())
    class_map = await records.class_map_from(session, knowing or session.wallet)
    conditions = await _conditions(session, consent, held)
    draft = Draft(
        held.patient,
        held.granted_by,
        tuple(held.provisions),
        tuple(conditions),
        transferable=held.transferable,
    )
    people = {await reference_of_identity(session, one): one for one in {held.patient, held.granted_by}}
    actors = {actor for one in held.provisions for actor in one.actors or []}
    parties = {await reference_of_identity(session, one): one for one in actors}
    known = Known(held.patient, class_map, parties=parties, patients=people)
    resource = write_consent(draft, known, held.granted_ms)
    notes = []
    if held.revoked_ms is not None:
        resource["status"] = "inactive"
        notes.append("the consent is revoked: the file marks it as inactive, so it cannot be imported")
    write_json(out, resource)
    for one in notes:
        report.note(one)
    return Answer({"consent": consent.hex(), "file": str(out), "notes": notes}, f"written to {out}")


async def _conditions(session: Session, consent: bytes, held: Consent) -> Sequence[Condition]:
    """Fetch a consent's conditions and decrypt them with the patient's wallet.

    Raises `Refused` (`vault.*`, `sealing.*`).
    """
    if held.obligations is None:
        return ()
    consents = [consent] if held.parent is None else [consent, held.parent]
    return await _decrypt_conditions(session, consents, held.obligations)


async def _decrypt_conditions(
    session: Session, consents: Sequence[bytes], digest: bytes
) -> Sequence[Condition]:
    raw = await session.rpc.get_envelope(digest)
    return open_conditions(raw, digest, session.chain_id, consents, session.wallet.encryption).conditions
