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
from consilium.cli.consent.choice_files import imported_choice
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
from consilium.formats import strict
from consilium.formats.fhir.values import references
from consilium.gateway.protocols.consent.description import sentences
from consilium.gateway.protocols.consent.fhir_export import write_consent
from consilium.gateway.protocols.consent.intake import CONSENT_BYTES_MAX, original_payload
from consilium.ingest.consent.actors import identities_in, reference_of_identity
from consilium.ingest.consent.fhir_import import DEFAULT_PURPOSES, Draft, Known, read_consent
from consilium.ingest.consent.normalisation import consent_from_json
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
    identities_by_reference = {}
    for assignment in names or []:
        reference, separator, name = assignment.rpartition("=")
        if not separator or not reference:
            raise Refused(
                "cli.bad_value",
                f"--name: {assignment[:100]!r} must have the form REFERENCE=NAME or REFERENCE=ID",
            )
        identities_by_reference[reference.strip()] = identity_id(name.strip())
    return identities_by_reference


def _zone(
    zone: Annotated[
        str,
        option("--zone ZONE", "The time zone of the file's dates. The default is the node's, or else UTC."),
    ] = "",
) -> tzinfo | None:
    try:
        return ZoneInfo(zone) if zone else None
    except ZoneInfoNotFoundError, ValueError, OSError:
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

    If the members have chosen a default for sharing, a denial of everything becomes the patient's refusal, and a permit
    for everybody's treatment becomes her agreement.
    """
    raw = files.read_bounded(file, CONSENT_BYTES_MAX)
    resource = consent_from_json(raw)
    patient_id = patient or session.identity
    class_map = await records.class_map_from(session, knowing or session.wallet)
    network_settings = await session.state(SETTINGS) or DEFAULTS
    patients, notes = _people(resource, names, patient_id, session.identity)
    context = Known(
        patient=patient_id,
        class_map=class_map,
        parties={**identities_in(resource), **names},
        patients=patients,
        policies=frozenset(policies or []),
        zone=zone or strict.date_zone(),
        default_purposes={**DEFAULT_PURPOSES, "patient-privacy": tuple(network_settings.policy_purposes)},
    )
    draft = read_consent(resource, context, await session.tip_ms())
    if draft.performer != session.identity:
        raise Refused("consent.not_the_patient", f"the Consent was signed by {draft.performer.hex()}")
    description = sentences(
        draft, class_map, {reference_tag(reference): reference for reference in references(resource)}
    )
    notes += draft.notes
    json_output: dict[str, Any] = {"patient": patient_id.hex(), "says": description, "notes": notes}
    choice_answer = await imported_choice(session, chosen, resource, patient_id, file.name, is_check=check)
    if choice_answer is not None:
        return choice_answer
    if check:
        return Answer(json_output, "\n".join([*description, *notes]))
    for sentence in (*description, *notes):
        report.note(naming.current().readable(sentence))
    existing_grant = await _granted_before(session, draft)
    if existing_grant is not None:
        grant, grant_event = existing_grant
        commit_fields = {
            "transaction": grant_event.event.transaction.hex(),
            "height": grant_event.cursor.height,
            "time_ms": grant_event.event.time_ms,
        }
        source_id = None if grant.source is None else grant.source.hex()
        return Answer(
            {"consent": grant.consent.hex(), "source": source_id, **json_output, **commit_fields},
            f"consent {grant.consent.hex()} already matches {file}: nothing was granted again",
        )
    missed_custodians: list[bytes] = []
    async with custodian_clients(session, custodian) as vaults:
        source_record_id = None
        if isinstance(chosen, Target) and chosen.config is not None and _has_restricted(class_map):
            institution_session = Session(
                session.rpc, session.genesis, chosen.institution(), clock_ms=wall_ms, certified=True
            )
            import_result = await records.import_records(
                institution_session, patient_id, [original_payload(raw)], class_map=class_map, vaults=vaults
            )
            (source_record_id,) = import_result.records
        else:
            report.note(
                f"the ledger stores the rules from {file}, but not the file itself: keep your own copy"
            )
        consent_id, commit = await consenting.grant_provisions(
            session,
            draft.provisions,
            patient=patient_id,
            conditions=draft.conditions,
            vaults=vaults,
            source=source_record_id,
            transferable=draft.transferable,
            on_undelivered=missed_custodians.extend,
        )
    undelivered = report_undelivered(report, missed_custodians)
    source_id = None if source_record_id is None else source_record_id.hex()
    return Answer(
        {
            "consent": consent_id.hex(),
            "source": source_id,
            "undelivered": undelivered,
            **json_output,
            **committed(commit),
        },
        f"consent {consent_id.hex()} is granted from {file}",
    )


async def _granted_before(session: Session, draft: Draft) -> tuple[GrantConsent, EventAt] | None:
    """Return an identical active or pending consent, so that importing a file twice grants only one."""
    time_ms = await session.tip_ms()
    consents = await consents_of(session.rpc, draft.patient)
    active_ids = {
        consent.consent for consent in consents if consent.standing(time_ms) in ("active", "pending")
    }
    async for grant_event in events_of(session.rpc, (GRANTED.name,), draft.patient):
        grant = codec.decode(grant_event.event.data, GrantConsent, EVENT_BYTES_MAX)
        if (
            grant.consent in active_ids
            and grant.patient == draft.patient
            and grant.provisions == list(draft.provisions)
            and grant.transferable == draft.transferable
            and await _are_conditions(session, grant, draft.conditions)
        ):
            return grant, grant_event
    return None


async def _are_conditions(session: Session, grant: GrantConsent, conditions: Sequence[Condition]) -> bool:
    """Return whether a consent has these conditions. Conditions that the signer cannot decrypt count as different."""
    if grant.obligations is None or not conditions:
        return grant.obligations is None and not conditions
    try:
        return list(await _decrypt_conditions(session, [grant.consent], grant.obligations)) == list(
            conditions
        )
    except Refused:
        return False


def _people(
    resource: dict[str, Any], names: dict[str, bytes], patient_id: bytes, signer: bytes
) -> tuple[dict[str, bytes], list[str]]:
    """Map the file's patient and performer references to identities, with a note for each assumption."""
    identities_by_reference, notes = {**identities_in(resource), **names}, []
    performers = resource.get("performer")
    people = [(resource.get("patient"), patient_id), *((performer, signer) for performer in performers or [])]
    for element, assumed_identity in people:
        reference = element.get("reference") if isinstance(element, dict) else None
        if isinstance(reference, str) and reference not in identities_by_reference:
            identities_by_reference[reference] = assumed_identity
            notes.append(f"{reference} in the file is assumed to be {assumed_identity.hex()}")
    return identities_by_reference, notes


def _has_restricted(class_map: ClassMap) -> bool:
    return any(class_map.class_of(class_entry.compartment) == RESTRICTED for class_entry in class_map.entries)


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
    stored_consent = await session.state(CONSENTS, consent)
    if stored_consent is None:
        raise Refused("consent.unknown", consent.hex())
    class_map = await records.class_map_from(session, knowing or session.wallet)
    conditions = await _conditions(session, consent, stored_consent)
    draft = Draft(
        stored_consent.patient,
        stored_consent.granted_by,
        tuple(stored_consent.provisions),
        tuple(conditions),
        transferable=stored_consent.transferable,
    )
    people = {
        await reference_of_identity(session, person_id): person_id
        for person_id in {stored_consent.patient, stored_consent.granted_by}
    }
    actors = {actor for provision in stored_consent.provisions for actor in provision.actors or []}
    parties = {await reference_of_identity(session, actor_id): actor_id for actor_id in actors}
    context = Known(stored_consent.patient, class_map, parties=parties, patients=people)
    resource = write_consent(draft, context, stored_consent.granted_ms)
    notes = []
    if stored_consent.revoked_ms is not None:
        resource["status"] = "inactive"
        notes.append("the consent is revoked: the file marks it as inactive, so it cannot be imported")
    write_json(out, resource)
    for note in notes:
        report.note(note)
    return Answer({"consent": consent.hex(), "file": str(out), "notes": notes}, f"written to {out}")


async def _conditions(session: Session, consent_id: bytes, stored_consent: Consent) -> Sequence[Condition]:
    """Fetch a consent's conditions and decrypt them with the patient's wallet.

    Raises `Refused` (`vault.*`, `sealing.*`).
    """
    if stored_consent.obligations is None:
        return ()
    consent_ids = [consent_id] if stored_consent.parent is None else [consent_id, stored_consent.parent]
    return await _decrypt_conditions(session, consent_ids, stored_consent.obligations)


async def _decrypt_conditions(
    session: Session, consent_ids: Sequence[bytes], digest: bytes
) -> Sequence[Condition]:
    raw = await session.rpc.get_envelope(digest)
    return open_conditions(raw, digest, session.chain_id, consent_ids, session.wallet.encryption).conditions
