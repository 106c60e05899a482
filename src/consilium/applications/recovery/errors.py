"""The errors of the reception desk's routes, and of the backup of the categories."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BACKUP_INCOMPLETE: Final = Refusal(
    "recovery.backup_incomplete",
    "A custodian did not store its part of the backup of the categories.",
    "Repeat the backup when every custodian is available.",
)
BAD_PIECE: Final = Refusal(
    "recovery.bad_piece",
    "A piece of a linked account's claim does not continue the pieces that have arrived.",
    "Send the claim again, beginning with its first piece.",
)
BAD_REQUEST_FILE: Final = Refusal(
    "recovery.bad_request_file",
    "The file is not a valid request to appoint a guardian.",
    "Ask the requesting institution to save the request again.",
)
CLAIM_CHANGED: Final = Refusal(
    "recovery.claim_changed",
    "The claim of the linked account has ended, has been replaced, or is not at this step.",
    "Load the list of claims again. If the account has gone to the wrong person, start a recovery.",
)
DETAILS_CHANGED: Final = Refusal(
    "recovery.details_changed",
    "Someone else has changed the patient's details meanwhile.",
    "Read the details again, and repeat the correction.",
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
INVITATION_ENDED: Final = Refusal(
    "recovery.invitation_ended",
    "The invitation is unknown, has expired, or has been used, replaced or withdrawn.",
    "Ask the institution for a new invitation.",
)
LIKELY_MATCH: Final = Refusal(
    "recovery.likely_match",
    "The institution has a patient who may be the same person.",
    "Check the patients that the route `matches` returns. If none is this person, list them in `distinct_from`.",
)
LOGIN_FAILED: Final = Refusal(
    "recovery.login_failed",
    "The patient identity provider is unreachable, or did not authenticate the patient.",
    "Log in again. If that fails, check that `[recovery.patient_login]` matches the registration at the provider.",
)
NEEDS_RECEPTION: Final = Refusal(
    "recovery.needs_reception",
    "A minor, a patient with a guardian, and a patient without a complete date of birth cannot join from home.",
    "Enrol the patient at reception.",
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
NO_PATIENT_LOGIN: Final = Refusal(
    "recovery.no_patient_login",
    "The institution does not accept a patient's login for this step.",
    "Configure `[recovery.patient_login]` in `applications.toml`, with an issuer that staff do not log in at.",
)
NO_PORTAL: Final = Refusal(
    "recovery.no_portal",
    "The gateway does not know the portal's address, so it cannot create an invitation's link.",
    "Set `portal_urls` in `[gateway]`.",
)
NOT_ENROLLED: Final = Refusal(
    "recovery.not_enrolled",
    "The institution still manages this person's account, so they have no key of their own.",
    "Enrol the person in the portal first.",
)
NOT_LINKED: Final = Refusal(
    "recovery.not_linked",
    "The institution knows of no link between this account and the caller's.",
    "Enrol at the reception of the institution that holds the account.",
)
NUMBER_TAKEN: Final = Refusal(
    "recovery.number_taken",
    "A patient with this record number already exists.",
    "Find that patient, or use a new record number.",
)
OTHER_CLAIM: Final = Refusal(
    "recovery.other_claim",
    "Another device has an open claim of this account.",
    "Use that device, or ask the reception of the institution that holds the account to stop its claim.",
)
PAST_MAJORITY: Final = Refusal(
    "recovery.past_majority",
    "The guardian's term would end after the patient comes of age.",
    "Choose an earlier quarter day. If the adult will need a guardian, appoint one after they have come of age.",
)
WRONG_BIRTH_DATE: Final = Refusal(
    "recovery.wrong_birth_date",
    "The date of birth is not that of the invited patient.",
    "Check the date. The fifth wrong date ends the invitation.",
)
WRONG_NUMBER: Final = Refusal(
    "recovery.wrong_number",
    "The patient has no open recovery with this number.",
    "Ask the patient to read the number from their new device again.",
)

REFUSALS: Final = declared(
    BACKUP_INCOMPLETE,
    BAD_PIECE,
    BAD_REQUEST_FILE,
    CLAIM_CHANGED,
    DETAILS_CHANGED,
    HAS_GUARDIAN,
    HAS_OWN_KEY,
    INVITATION_ENDED,
    LIKELY_MATCH,
    LOGIN_FAILED,
    NEEDS_RECEPTION,
    NO_BACKUP,
    NO_NUMBER_SYSTEM,
    NO_PATIENT,
    NO_PATIENT_LOGIN,
    NO_PORTAL,
    NOT_ENROLLED,
    NOT_LINKED,
    NUMBER_TAKEN,
    OTHER_CLAIM,
    PAST_MAJORITY,
    WRONG_BIRTH_DATE,
    WRONG_NUMBER,
)
