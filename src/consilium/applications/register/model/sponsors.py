"""Keep the name of a sponsor who may be a person out of a registration, because publication is permanent.

ClinicalTrials.gov gives most sponsor-investigators the class OTHER, as it does universities. A complete record shows
the difference through its responsible party, but a search result or a table often has only the name.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from consilium.applications.register.model.registration import ANONYMOUS_SPONSOR, Firm, Registration
from consilium.formats import strict

ORGANISATION_CLASSES: Final = frozenset({"FED", "INDUSTRY", "NETWORK", "NIH", "OTHER_GOV"})
ORGANISATION_PARTIES: Final = frozenset({"SPONSOR", "PRINCIPAL_INVESTIGATOR"})
"""The values of ClinicalTrials.gov's responsible party type which show that the lead sponsor is not the investigator in
person.
"""
SPONSOR_INVESTIGATOR: Final = "SPONSOR_INVESTIGATOR"
OMITTED: Final = (
    "A sponsor's name was left out, because the partial record does not show that it names an organisation. "
    "Enter the complete JSON record to publish it."
)

_ORGANISATION: Final = re.compile(
    r"univers|h[oô]s?pita|ospedal|[ck]l[ií]ni[ckq]|i?n?stitut|f[ou]+nda[tczç]|pharma|therapeutic|laborator|medic[aei]"
    r"|health|research|national|acad[eé]m|associa|ministr|krankenhaus|ziekenhuis|stiftung"
    r"|\b(?:cent(?:er|re|ro)s?|college|school|society|group|network|trust|council|agency|department|company|sciences?)\b"
)
_LEGAL_FORM: Final = re.compile(r"\b(?:inc|llc|ltd|limited|corp|corporation|gmbh|plc|a/s)\.?$")


def without_people(registration: Registration) -> Registration:
    """Remove sponsor names that may belong to a person, because publication is permanent.

    A sponsor-investigator is anonymised, and a partial registry record loses each name that is not clearly an
    organisation's. Readers take an omitted name from the previous version, as they do for every missing field.
    """
    protocol = registration.protocol_section
    identification, sponsors = protocol.identification_module, protocol.sponsor_collaborators_module
    lead_sponsor, party_type = sponsors.lead_sponsor, sponsors.responsible_party.type
    if party_type == SPONSOR_INVESTIGATOR and _may_be_person(lead_sponsor):
        if identification.organization.full_name == lead_sponsor.name:
            identification = replace(
                identification, organization=replace(identification.organization, full_name=ANONYMOUS_SPONSOR)
            )
        sponsors = replace(sponsors, lead_sponsor=replace(lead_sponsor, name=ANONYMOUS_SPONSOR))
    if registration.is_partial and registration.is_on_record:
        original_modules = identification, sponsors
        if party_type not in ORGANISATION_PARTIES and _may_be_person(sponsors.lead_sponsor):
            sponsors = replace(sponsors, lead_sponsor=replace(lead_sponsor, name=""))
        # A shorter list would read as the removal of a collaborator.
        if any(map(_may_be_person, sponsors.collaborators)):
            sponsors = replace(sponsors, collaborators=())
        submitter = Firm(name=identification.organization.full_name, kind=identification.organization.kind)
        if submitter.name != sponsors.lead_sponsor.name and _may_be_person(submitter):
            identification = replace(
                identification, organization=replace(identification.organization, full_name="")
            )
        if (identification, sponsors) != original_modules:
            strict.note(OMITTED)
    protocol = replace(protocol, identification_module=identification, sponsor_collaborators_module=sponsors)
    return replace(registration, protocol_section=protocol)


def _may_be_person(sponsor: Firm) -> bool:
    """Return whether a sponsor could be a person, because neither its class nor its name indicates an organisation.

    Text after a comma may be the person's affiliation, so it is not searched for words such as `university`.
    """
    if sponsor.name in ("", ANONYMOUS_SPONSOR) or sponsor.kind in ORGANISATION_CLASSES:
        return False
    sponsor_name = sponsor.name.strip().casefold()
    return not (_ORGANISATION.search(re.split(r"[,(]", sponsor_name)[0]) or _LEGAL_FORM.search(sponsor_name))
