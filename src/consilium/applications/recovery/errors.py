"""The errors of the reception desk's routes, and of the backup of the categories."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BACKUP_INCOMPLETE: Final = Refusal(
    "recovery.backup_incomplete",
    "A custodian did not store its part of the backup of the categories.",
    "Repeat the backup when every custodian is available.",
)
BAD_REQUEST_FILE: Final = Refusal(
    "recovery.bad_request_file",
    "The file is not a valid request to appoint a guardian.",
    "Ask the requesting institution to save the request again.",
)
HAS_GUARDIAN: Final = Refusal(
    "recovery.has_guardian",
    "The patient has a guardian, whose appointment would end if the patient took over the account.",
    "Activate protocol version 7, or enrol the patient after the appointment has ended.",
)
HAS_OWN_KEY: Final = Refusal(
    "recovery.has_own_key",
    "The patient already holds the key to this account, or another institution manages it.",
    "Start a recovery if the patient has lost their devices.",
)
NO_BACKUP: Final = Refusal(
    "recovery.no_backup",
    "The custodians have no backup of the patient's categories.",
    "Give `consilium recovery recommit` a former wallet. The records still open without their categories.",
)
NO_NUMBER_SYSTEM: Final = Refusal(
    "recovery.no_number_system",
    "Reception cannot register patients, because the record numbers' identifier system is not configured.",
    "Set `record_number_system` in the table `[recovery]` of `applications.toml`.",
)
NO_PATIENT: Final = Refusal(
    "recovery.no_patient",
    "No patient of this institution has this record number and date of birth.",
    "Check both, or register the patient.",
)
NOT_ENROLLED: Final = Refusal(
    "recovery.not_enrolled",
    "The institution still manages this person's account, so they have no key of their own.",
    "Enrol the person in the portal first.",
)
NUMBER_TAKEN: Final = Refusal(
    "recovery.number_taken",
    "A patient with this record number already exists.",
    "Find that patient, or use a new record number.",
)
PAST_MAJORITY: Final = Refusal(
    "recovery.past_majority",
    "The guardian's term would end after the patient comes of age.",
    "Choose an earlier quarter day. If the adult will need a guardian, appoint one after they have come of age.",
)
WRONG_NUMBER: Final = Refusal(
    "recovery.wrong_number",
    "The patient has no open recovery with this number.",
    "Ask the patient to read the number from their new device again.",
)

REFUSALS: Final = declared(
    BACKUP_INCOMPLETE,
    BAD_REQUEST_FILE,
    HAS_GUARDIAN,
    HAS_OWN_KEY,
    NO_BACKUP,
    NO_NUMBER_SYSTEM,
    NO_PATIENT,
    NOT_ENROLLED,
    NUMBER_TAKEN,
    PAST_MAJORITY,
    WRONG_NUMBER,
)
