"""The state of sharing: the members' default, the providers, and each patient's choice.

A patient has not been asked, has agreed, or has refused. Her agreement lets the providers who treat her read her
general records, until she withdraws it. `access.sharing` has the operations, which need protocol version 10. This
module is separate so that access decisions can read the entries.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, EventKind, Slot
from consilium.contracts.people import identity, preferences, representation
from consilium.ledger import codec
from consilium.ledger.state import StateReader

PROVIDERS_MAX: Final = 100
AGREED: Final = "agreed"
REFUSED: Final = "refused"

Default = Literal["opt-in", "opt-out"]
Decision = Literal["agreed", "refused"]
Method = Literal["key", "guardian", "desk", "import"]
"""How a choice arrived: with the patient's or a guardian's own key, at a provider's desk, or from its systems."""


class ChangeSharing(codec.Wire, frozen=True, tag=60):
    """`sharing.found`: in the genesis document only, sets the default for patients who have not been asked, and lists
    the providers in ascending order. It is also the change that `sharing.propose` puts to a vote.

    Only those members find patients at each other, attest treatments and record choices.
    """

    default: Annotated[Default, fields.RULE]
    providers: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=PROVIDERS_MAX), fields.WHO]


class Choice(codec.Wire, frozen=True):
    """A patient's decision about sharing.

    `recorded_by` is the provider that recorded it, or None if a person used their own key. `form` is the id under which
    that provider keeps the evidence. `witness` is a second provider that confirmed it, by a countersignature or by
    recording a refusal too. The permits that were granted before `permits_ended_ms` have ended.
    """

    decision: Annotated[Decision, fields.FLAG]
    method: Annotated[Method, fields.CLOSED]
    recorded_by: fields.Who | None
    chosen_ms: fields.Instant
    permits_ended_ms: fields.Instant = 0
    form: fields.Id | None = None
    witness: fields.Who | None = None


class Choices(codec.Wire, frozen=True):
    """The choice that was recorded for an account, and the one that its holder has copied from another of her accounts.

    The copy prevails. It is separate so that undoing a wrong link restores the account's own choice.
    """

    own: Annotated[Choice | None, fields.PARTS] = None
    copied: Annotated[Choice | None, fields.PARTS] = None

    @property
    def permits_ended_ms(self) -> int:
        """The time before which no permit counts."""
        return max((choice.permits_ended_ms for choice in (self.own, self.copied) if choice), default=0)

    @property
    def refusals(self) -> list[Choice]:
        """The refusals that an agreement must lift, with the account's own first."""
        if self.copied is not None and self.copied.decision == AGREED:
            return []
        return [choice for choice in (self.own, self.copied) if choice and choice.decision == REFUSED]


RULE: Final = Slot(keys.SHARING_RULE, (), ChangeSharing, 4_096)
CHOICES: Final = Slot(keys.CHOICES, (ID_BYTES,), Choices, 256)
RULE_CHANGED: Final = EventKind("sharing.rule_changed", ChangeSharing)
CHOSEN: Final = EventKind("sharing.chosen", Choices)
OPT_OUT_PREFERENCE: Final = Choice(REFUSED, "key", None, 0)
"""The choice of a patient who has set the preference `opt_out`. Only she can lift it, by changing that preference."""


def choices_of(state: StateReader, patient: bytes) -> Choices:
    """Return an account's entry, which is empty if the patient has not been asked."""
    return CHOICES.get(state, patient) or Choices()


def choice_of(state: StateReader, patient: bytes) -> Choice | None:
    """Return the choice that is in force in an account, or None if the patient has not been asked."""
    if preferences.preferences_of(state, patient).opt_out:
        return OPT_OUT_PREFERENCE
    entry = choices_of(state, patient)
    return entry.copied or entry.own


def has_refused(state: StateReader, patient: bytes) -> bool:
    """Return whether a refusal is in force in an account, whatever the members' default is."""
    choice = choice_of(state, patient)
    return choice is not None and choice.decision == REFUSED


def is_shared(state: StateReader, patient: bytes, institution: bytes) -> bool:
    """Return whether an institution may read an account's general records while it treats the patient.

    Until the members have chosen a default, that holds unless she has refused, as in earlier protocol versions.
    """
    choice, rule = choice_of(state, patient), RULE.get(state)
    if rule is not None and institution not in rule.providers:
        return False
    return (rule is None or rule.default == "opt-out") if choice is None else choice.decision == AGREED


def is_provider(state: StateReader, institution: bytes) -> bool:
    """Return whether a member treats patients. It needs the roles for that, and a place in the members' list."""
    rule = RULE.get(state)
    return (
        (rule is None or institution in rule.providers)
        and identity.manages_patients(state, institution)
        and identity.has_role(state, institution, identity.AUTHOR)
    )


def holder_of(state: StateReader, patient: bytes) -> bytes | None:
    """Return the institution that has an account's registration: its manager, or after a claim its sponsor."""
    patient_identity = identity.IDENTITIES.get(state, patient)
    if patient_identity is None or patient_identity.kind != identity.PATIENT:
        return None
    return representation.account_of(state, patient).manager or patient_identity.sponsor


def may_lift(agreement: Choice, refusal: Choice) -> bool:
    """Return whether an agreement may replace a refusal: by her key, by the refusal's recorder or by two providers.

    A guardian's key lifts any refusal but the patient's own. No single provider lifts a refusal that two have recorded.
    Any desk lifts a refusal that one provider has only imported, because her newer signature outranks it.
    """
    if agreement.recorded_by is None:
        return agreement.method == "key" or (agreement.method == "guardian" and refusal.method != "key")
    is_liftable = agreement.recorded_by == refusal.recorded_by or (agreement.method, refusal.method) == (
        "desk",
        "import",
    )
    return (is_liftable and refusal.witness is None) or agreement.witness is not None
