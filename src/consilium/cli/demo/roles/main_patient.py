"""Make the patient of the terminal's story the first patient of the roles page, and give her a family."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from datetime import date
from functools import partial
from pathlib import Path
from typing import Final

from consilium.appkit.demo_actors import acting_as
from consilium.appkit.demo_network import DemoPatient
from consilium.cli.demo import chart
from consilium.cli.demo.roles import family
from consilium.cli.demo.roles.institutions import Institution
from consilium.client.operations.consent import consent
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ingest.intake import BundleFile, ExternalAccount, Intake
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.assigned_ids import has_record
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.validation.bundle import parse_bundle

NAME: Final = f"{chart.GIVEN} {chart.FAMILY}"
PARTNER_NUMBER: Final = 3
MOTHER_NUMBER: Final = 4
PARTNER_CONSENT_MS: Final = 365 * DAY_MS


async def admit(hospital: Institution, wallet: Wallet) -> DemoPatient:
    """Import the hospital's own records of the patient, so that its staff can also find her by name."""
    session = hospital.session
    content = chart.at_riverside(date.fromtimestamp(session.clock_ms / 1000))
    bundle = await asyncio.to_thread(parse_bundle, content)
    intake = Intake(
        session.rpc,
        session.genesis,
        session.wallet,
        ExternalAccount(wallet.identity),
        await asyncio.to_thread(IntakeJournal, hospital.database),
        lease=partial(import_lease, hospital.database),
        is_queued=partial(has_record, hospital.database),
    )
    await intake.take(BundleFile(Path("ada.json"), bundle, hashlib.sha256(content).digest()))
    return DemoPatient(
        given=chart.GIVEN,
        family=chart.FAMILY,
        born=chart.BORN,
        gender=chart.GENDER,
        identifier=chart.RIVERSIDE_NUMBER,
        wallet=wallet,
        session=acting_as(session, wallet),
    )


async def add_family(patients: Sequence[DemoPatient]) -> None:
    """Let the first patient act for her mother, and read her partner's records."""
    patient, partner = patients[0], patients[PARTNER_NUMBER].session
    await asyncio.gather(
        family.appoint_guardian(patients[MOTHER_NUMBER], patient),
        consent.grant(
            partner, patient.account, ["PATRQT"], not_after_ms=partner.clock_ms + PARTNER_CONSENT_MS
        ),
    )
