"""What a patient exchanges with institutions off the ledger: delivered prescriptions, and orders to pharmacies."""

from __future__ import annotations

from datetime import date
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.prescription.model.permits import PERMIT_BYTES_MAX
from consilium.applications.prescription.model.slip import View

ALLERGIES_MAX: Final = 40
ALLERGY_CHARS_MAX: Final = 160
MEDICINES_MAX: Final = 100
CODES_MAX: Final = 4
DETAILS_CHARS_MAX: Final = 400

OrderState = Literal["sent", "accepted", "ready", "returned", "withdrawn"]
ReturnReason = Literal["", "ask-prescriber", "not-collected", "out-of-stock", "unavailable"]
OrderId = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
Allergy = Annotated[str, msgspec.Meta(min_length=1, max_length=ALLERGY_CHARS_MAX)]
ShortText = Annotated[str, msgspec.Meta(max_length=ALLERGY_CHARS_MAX)]


class DeliveredPrescription(msgspec.Struct, frozen=True):
    """A prescription that its issuer keeps for the patient. Anyone who has `code` can collect the medicine.

    In an inbox, `is_ordinary` means that the prescription is neither sensitive nor kept out of the chart.
    """

    code: str
    medicine: str
    issued_ms: int
    is_ordinary: bool = False


class SharedItem(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An allergen or a medicine on a patient's list.

    Attributes:
        codes: Pairs of a code system and a code.
        details: A medicine's dosage and the list's warnings about it.
        is_certain: False if the record is unconfirmed or paused.
        is_reported: Whether only the patient has reported it.
        is_prescribed: Whether this is the ordered medicine itself, which is no duplicate.
        is_not_drug: Whether the record calls the allergen a food or an environmental one.
    """

    name: ShortText
    codes: Annotated[tuple[tuple[ShortText, ShortText], ...], msgspec.Meta(max_length=CODES_MAX)] = ()
    details: Annotated[str, msgspec.Meta(max_length=DETAILS_CHARS_MAX)] = ""
    is_certain: bool = True
    is_reported: bool = False
    is_prescribed: bool = False
    is_not_drug: bool = False


class SharedChart(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's ordinary allergens and current medicines. `is_incomplete` means that some did not load or fit."""

    allergens: Annotated[tuple[SharedItem, ...], msgspec.Meta(max_length=ALLERGIES_MAX)] = ()
    medicines: Annotated[tuple[SharedItem, ...], msgspec.Meta(max_length=MEDICINES_MAX)] = ()
    is_incomplete: bool = False


STOP_UNCHECKED: Final = (
    "The whole chart was not read, so it was not checked for a prescriber's stop. "
    "Ask the patient whether a doctor has stopped or changed this medicine."
)


class SharedStop(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A prescriber's stop, pause or change of the ordered medicine, as the patient's chart showed it."""

    status: Literal["stopped", "paused", "changed"]
    day: date

    @property
    def warning(self) -> str:
        """The sentence that warns the pharmacist."""
        return (
            f"A prescriber {self.status} this medicine on {self.day}. Ask the prescriber before you dispense."
        )


class NewOrder(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A patient's request that a pharmacy prepare a prescription.

    Attributes:
        id: 16 random bytes in hexadecimal. A repeated request with the same id has no second effect.
        permit: The text of a permit for this pharmacy.
        allergies: The allergies in the patient's chart, or None if the patient does not share them.
        chart: What the pharmacy checks the prescription against, or None if the patient does not share it.
        stop: A prescriber's stop, pause or change of this medicine.
    """

    id: OrderId
    permit: Annotated[str, msgspec.Meta(max_length=PERMIT_BYTES_MAX)]
    allergies: Annotated[tuple[Allergy, ...], msgspec.Meta(max_length=ALLERGIES_MAX)] | None = None
    chart: SharedChart | None = None
    stop: SharedStop | None = None


class OrderStatus(msgspec.Struct, frozen=True):
    """An order's progress, as the patient sees it. An order disappears when the medicine has been dispensed.

    Attributes:
        prescription: The result of `reference_of` for the prescription.
        number: How many operations the prescription had when the order reached this state. If it has more now, a `sent`
            or `returned` order is out of date.
    """

    id: str
    prescription: str
    state: OrderState
    number: int
    reason: ReturnReason = ""


class Inbox(msgspec.Struct, frozen=True):
    """The prescriptions that one institution has issued to a patient, and the orders that it has as a pharmacy."""

    prescriptions: list[DeliveredPrescription]
    orders: list[OrderStatus]


class Delivery(msgspec.Struct, frozen=True):
    """The issuer's stored copy of a prescription. `is_confidential` means that only the patient may receive it."""

    prescription: DeliveredPrescription
    is_confidential: bool


class PharmacyOrder(msgspec.Struct, frozen=True, kw_only=True):
    """A pharmacy's stored order.

    Attributes:
        view: The prescription's read-only code.
        sender: The patient, or the representative who sent the order.
        parts_left: The ledger's remaining quantity when the pharmacy accepted the order, or None before that.
        is_confidential: Whether only the patient and the sender may see the order.
    """

    id: str
    view: str
    patient: bytes
    sender: bytes
    sent_ms: int
    state: OrderState
    number: int
    permit: str = ""
    allergies: tuple[str, ...] | None = None
    parts_left: int | None = None
    is_confidential: bool = True
    reason: ReturnReason = ""
    chart: SharedChart | None = None
    stop: SharedStop | None = None

    @property
    def is_open(self) -> bool:
        """Whether the patient still expects the medicine from this pharmacy."""
        return self.state in ("sent", "accepted", "ready")

    def ended(self, state: Literal["returned", "withdrawn"], number: int) -> PharmacyOrder:
        """Return the order in a final state, without the permit and what the patient attached."""
        return msgspec.structs.replace(
            self, state=state, number=number, permit="", allergies=None, chart=None, stop=None
        )


def reference_of(slip: View) -> str:
    """Return an id for a prescription that neither opens it nor authorises anything."""
    return slip.place(0).hex()
