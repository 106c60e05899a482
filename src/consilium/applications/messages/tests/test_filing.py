"""A filed message is a valid Communication, and the classifier puts it in the right categories."""

import json
from typing import get_args

import pytest
from msgspec.structs import replace

from consilium.applications.messages.formats import filing
from consilium.applications.messages.model import Attachment, Message, Thread, Writer
from consilium.contracts.kernel.classes import NAMES
from consilium.formats import secret_codes
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.validation.bundle import parse_bundle

THREAD = Thread(id="a" * 32, patient="b" * 32, team="c" * 32, subject="My result")
PATIENT = Writer(THREAD.patient, "patient")


def message(text, writer=PATIENT, attachments=()):
    return Message("d" * 32, 1, 1_800_000_000_000, writer, text, attachments)


def categories_of(resource):
    """Validate a resource as an import does, and classify it."""
    entries = [
        {"resource": one, "request": {"method": "PUT", "url": f"{one['resourceType']}/{one['id']}"}}
        for one in ({"resourceType": "Patient", "id": THREAD.patient}, resource)
    ]
    bundle = parse_bundle(
        json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode()
    )
    sourced = [SourcedResource(None, json.loads(one.raw)) for one in bundle.entries]
    return {NAMES[one] for one in classify(sourced)[1].classes}


@pytest.mark.parametrize("category", get_args(filing.Category))
def test_a_filed_message_gets_the_chosen_sensitivity_category(category):
    assert categories_of(filing.communication(THREAD, "Team", message("Thank you."), [], {category})) == {
        category
    }


def test_a_keyword_anywhere_in_the_thread_protects_every_message():
    answer = message("It is positive.", Writer("e" * 32, "staff", "Noor"))
    found = filing.categories_in(THREAD, [message("Is my HIV test back?"), answer])
    for chosen, expected in (("general", {"hiv"}), ("restricted", {"hiv", "restricted"})):
        assert categories_of(filing.communication(THREAD, "Team", answer, [], {chosen, *found})) == expected


@pytest.mark.parametrize(("name", "display"), [("Eve Example", "Eve Example (guardian)"), ("", "(guardian)")])
def test_a_filed_message_from_a_representative_names_them_as_the_sender(name, display):
    sent = message("", Writer("f" * 32, "guardian", name), (Attachment("a.pdf", "application/pdf", 5, ""),))
    resource = filing.communication(THREAD, "Team", sent, [b"%PDF-"], {"general"})
    assert (resource["sender"]["type"], resource["sender"]["display"]) == ("RelatedPerson", display)
    assert resource["payload"] == [
        {
            "contentAttachment": {
                "contentType": "application/pdf",
                "title": "a.pdf",
                "size": 5,
                "data": "JVBERi0=",
            }
        }
    ]
    assert categories_of(resource) == {"general"}


def test_a_filed_message_has_no_prescription_code():
    code = secret_codes.write(secret_codes.SLIP, bytes(range(16)))
    sent = message(
        f"Your code is {code}.", attachments=(Attachment(f"{code}.pdf", "application/pdf", 5, ""),)
    )
    thread = replace(THREAD, subject=code, medication=code)
    resource = filing.communication(thread, "Team", sent, [b"%PDF-"], {"general"})
    assert code not in json.dumps(resource)
    assert resource["payload"][1] == {"contentString": "Your code is [code removed]."}
