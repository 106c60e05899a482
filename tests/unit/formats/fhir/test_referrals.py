"""The state of a referral follows from both parties' records, in whatever order they were read."""

import pytest

from consilium.formats.fhir.orders import belongs_to_order
from consilium.formats.fhir.referrals import Version, kind_of, progress_of, recipients_of, with_content

CLINIC, OTHER = b"c" * 16, b"o" * 16


def request(status="active", performer=CLINIC, **elements):
    performers = [{"reference": f"Organization/{performer.hex()}"}]
    return "r", {
        "resourceType": "ServiceRequest",
        "status": status,
        "intent": "order",
        "performer": performers,
        **elements,
    }


def task(status, name="t", **elements):
    return name, {"resourceType": "Task", "status": status, **elements}


def copy(status, name="c"):
    return name, {"resourceType": "ServiceRequest", "status": status}


def appointment(status, name="a", start="2027-02-01T09:00:00Z"):
    return name, {"resourceType": "Appointment", "status": status, "start": start}


def report(status):
    return "d", {"resourceType": "DiagnosticReport", "status": status}


def observation(status):
    return "o", {"resourceType": "Observation", "status": status}


def progress(*records, is_waiting=False):
    """Records with the same name are versions of one resource. The sender writes `r` and `s`."""
    versions = []
    for number, (name, resource) in enumerate(records):
        kind = kind_of(resource, is_by_sender=name in "rs", is_by_recipient=name not in "rs")
        version = Version(bytes([number]), name.encode(), number, number, False, kind)
        versions.append(with_content(version, resource, CLINIC, is_deleted=False))
    result = progress_of(versions, is_waiting=is_waiting)
    assert result == progress_of(reversed(versions), is_waiting=is_waiting)
    return result


@pytest.mark.parametrize(
    ("records", "state", "steps"),
    [
        ([task("requested", "s")], "sent", ""),
        ([task("accepted", "s")], "sent", ""),
        ([task("received")], "sent", "received"),
        ([task("accepted"), task("accepted", "u")], "accepted", "accepted"),
        ([task("accepted"), task("rejected")], "declined", "accepted declined"),
        ([task("rejected"), task("accepted", "u")], "accepted", "declined accepted"),
        ([task("accepted"), task("entered-in-error")], "sent", ""),
        ([task("accepted"), appointment("booked")], "booked", "accepted booked"),
        ([appointment("booked"), appointment("cancelled")], "accepted", "booked unbooked"),
        ([appointment("booked"), appointment("noshow")], "accepted", "booked missed"),
        (
            [appointment("booked"), appointment("booked", start="2027-03-01T09:00:00Z")],
            "booked",
            "booked booked",
        ),
        ([appointment("booked"), task("rejected")], "declined", "booked declined"),
        ([report("preliminary")], "accepted", "started"),
        ([report("preliminary"), report("final")], "replied", "started replied"),
        ([task("accepted"), report("final"), report("entered-in-error")], "accepted", "accepted"),
        ([copy("active")], "sent", ""),
        ([copy("completed")], "sent", ""),
        ([task("accepted"), copy("active"), copy("revoked")], "declined", "accepted declined"),
        ([copy("revoked"), copy("active")], "sent", ""),
        ([copy("active", "e"), copy("revoked")], "sent", ""),
        ([report("preliminary"), copy("revoked")], "accepted", "started"),
        ([copy("revoked"), report("final")], "replied", "declined replied"),
        ([task("completed")], "completed", "completed"),
        ([task("completed"), report("partial")], "accepted", "completed started"),
        ([report("cancelled")], "declined", "declined"),
        ([report("partial"), report("cancelled")], "declined", "started declined"),
        ([observation("final"), report("partial")], "accepted", "started"),
        ([report("partial"), observation("final")], "accepted", "started"),
        ([report("partial"), observation("final"), report("final")], "replied", "started replied replied"),
        ([report("final"), observation("preliminary")], "replied", "replied started"),
        ([report("final"), observation("cancelled")], "replied", "replied started"),
        ([task("completed"), report("final")], "replied", "replied"),
        ([task("accepted"), request("revoked")], "cancelled", "accepted cancelled"),
        ([request("revoked"), task("accepted")], "cancelled", "cancelled accepted"),
        ([request("revoked"), request()], "sent", "cancelled sent"),
        ([task("cancelled", "s")], "cancelled", "cancelled"),
        ([request(performer=OTHER)], "cancelled", "cancelled"),
        ([request(priority="urgent")], "sent", "changed"),
        ([request()], "sent", ""),
        ([request("on-hold")], "on-hold", "on-hold"),
    ],
)
def test_the_records_after_a_request_decide_its_state_and_steps(records, state, steps):
    result = progress(request(), *records)
    assert (result.state, [step.name for step in result.steps]) == (state, ["sent", *steps.split()])


@pytest.mark.parametrize(
    "record", [request("draft"), request("revoked"), request(performer=OTHER), task("accepted")]
)
def test_there_is_no_referral_without_an_active_request_to_this_recipient(record):
    assert progress(record) is None


def test_only_an_unanswered_referral_waits_for_the_patient():
    assert progress(request(), is_waiting=True).state == "waiting"
    assert progress(request(), task("accepted"), is_waiting=True).state == "accepted"


def test_a_refusal_keeps_its_reason():
    result = progress(request(), task("rejected", statusReason={"text": "No such clinic"}))
    assert result.steps[-1].version.reason == "No such clinic"


def test_a_performer_is_named_by_reference_or_by_identifier_and_only_in_an_order():
    performers = [
        {"reference": f"https://fhir.example/fhir/Organization/{CLINIC.hex()}"},
        {"identifier": {"system": "urn:consilium:identity", "value": OTHER.hex()}},
        {"reference": "Organization/ward-7"},
    ]
    order = {"intent": "order", "performer": performers}
    assert recipients_of(order) == [CLINIC, OTHER]
    assert (
        recipients_of(order | {"intent": "proposal"}) == recipients_of(order | {"doNotPerform": True}) == []
    )


@pytest.mark.parametrize(("letter_type", "is_answer"), [("57133-1", False), ("11488-4", True)])
def test_the_letter_of_a_referral_does_not_answer_it(letter_type, is_answer):
    letter = {
        "type": {"coding": [{"system": "http://loinc.org", "code": letter_type}]},
        "context": {"related": [{"reference": "ServiceRequest/1"}]},
    }
    assert belongs_to_order(letter, ["ServiceRequest/1"], []) == is_answer
