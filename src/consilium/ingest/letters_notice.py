"""Tell a patient with a standing consent that it will cover an institution's ordinary letters.

The notice is a general record in her chart, so her portal announces it, and her node notifies her. Its id derives
from the institution's wallet and the patient. The ledger therefore shows whether and when she was told, even after a
restore or an erasure of the notice.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts.accounting_export import instant
from consilium.client.operations.network.history import consents_of
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet.derived_ids import own_id
from consilium.contracts.access.consent import PERMIT
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.records import records
from consilium.ingest.payloads import FHIR_JSON
from consilium.ledger.errors import Refused

NOTICE_PERIOD_MS: Final = 14 * DAY_MS
"""The time that a patient has to react before her stored letters are reclassified."""
TITLE: Final = (
    "Your consent now includes ordinary letters / Ihre Einwilligung umfasst nun gewöhnliche Arztbriefe"
)
TEXT: Final = """\
The people whom you allow to read your general records will also be able to read our letters, notes and reports about \
you. This applies to new letters from now on, and to earlier letters in 14 days at the earliest. A program keeps back \
letters about sensitive topics, such as mental health, HIV or pregnancy, but it can miss one. In your portal, you can \
withhold a single letter or take back a consent.

Wer Ihre allgemeinen Unterlagen lesen darf, kann künftig auch unsere Arztbriefe, Notizen und Befunde über Sie lesen. \
Das gilt ab jetzt für neue Briefe und frühestens in 14 Tagen für ältere. Ein Programm hält Briefe zu sensiblen Themen \
wie psychischer Gesundheit, HIV oder Schwangerschaft zurück, kann aber ein Thema übersehen. In Ihrem Portal können \
Sie einen einzelnen Brief zurückhalten oder eine Einwilligung widerrufen.
"""


def notice_id(session: Session, patient: bytes) -> bytes:
    """Return the record id of the institution's notice to a patient."""
    return own_id(session.wallet, "notice about letters", patient)


async def has_standing_consent(session: Session, patient: bytes) -> bool:
    """Return whether one of the patient's consents permits reading, now or later."""
    permits = [line for line in await consents_of(session.rpc, patient) if line.effect == PERMIT]
    now_ms = await session.tip_ms() if permits else 0
    return any(permit.standing(now_ms) not in ("revoked", "expired") for permit in permits)


async def send_notice(session: Session, patient: bytes, vaults: Sequence[RpcClient] = ()) -> None:
    """Record the notice, unless the patient already has it or has no standing consent. Raises a ledger error."""
    record_id = notice_id(session, patient)
    if await session.state(records.RECORDS, record_id) or not await has_standing_consent(session, patient):
        return
    notice = {
        "resourceType": "Communication",
        "id": record_id.hex(),
        "status": "completed",
        "topic": {"text": TITLE},
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "sent": instant(await session.tip_ms()),
        "payload": [{"contentString": TEXT}],
    }
    header = HeaderFields("Communication", record_id.hex(), FHIR_JSON, labels=("N",))
    payload = Payload(json.dumps(notice).encode(), header, (GENERAL,), record_id)
    try:
        await import_records(session, patient, [payload], vaults=vaults)
    except Refused as refusal:
        if refusal.code != "records.id_taken":  # Certified state lags by one block behind an earlier notice.
            raise
