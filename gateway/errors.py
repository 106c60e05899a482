"""The error codes of the FHIR endpoint, SMART, the FHIR connector and the MLLP listener."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Consents, treatment and representatives": {
        "consent.not_representable": CatalogueEntry(
            "A FHIR Consent says something that the ledger cannot hold, at the element that the message names.",
            "Have the patient sign a Consent without that element. What is merely unknown can "
            "be named: `consilium consent import` has `--name` for people and `--policy` for policies.",
        ),
    },
    "A FHIR endpoint": {
        "gateway.bad_request": CatalogueEntry(
            "The FHIR endpoint does not understand the request, or a value in it.",
            "Correct what the message names. `GET [base]/metadata` says what is served.",
        ),
        "gateway.denied": CatalogueEntry(
            "You may not read this patient's chart for this purpose, or there is no such patient.",
            "Ask the patient for a consent, or have the treatment attested. Where a life is at risk, break the glass: "
            "`POST [base]/Patient/[id]/$break-the-glass`, and ask with the header `Purpose-Of-Use: BTG`.",
        ),
        "gateway.drafts_full": CatalogueEntry(
            "Too many consents wait for this patient's signature, or for signatures at this endpoint.",
            "Have them signed, or take some back: `DELETE Consent/[id]`. Each ends by itself after 30 days.",
        ),
        "gateway.ended": CatalogueEntry(
            "The time for which you could read this patient's chart is over, and an application asks by itself, again "
            "and again.",
            "Open the patient anew: `GET [base]/Patient/[id]` asks for another decision.",
        ),
        "gateway.hook_refused": CatalogueEntry(
            "The FHIR endpoint sends no notifications to this address.",
            "Give one that begins with `https://` and is on the internet. What is inside your institution's network "
            "stands in `hook_networks`, in `[gateway]` of the node's configuration: ask its operator.",
        ),
        "gateway.no_format": CatalogueEntry(
            "The FHIR endpoint does not write what the request accepts.",
            "Accept `application/fhir+json` or `application/fhir+xml`, in FHIR version 4.0.",
        ),
        "gateway.not_patched": CatalogueEntry(
            "The patch does not fit the resource as it is.",
            "Read the resource again, and make the patch for that version.",
        ),
        "gateway.not_found": CatalogueEntry(
            "The open charts have no such resource, or the FHIR endpoint has no such address.",
            "Check type and id. What is in a chart is found by a search, or by `Patient/[id]/$everything`.",
        ),
        "gateway.out_of_scope": CatalogueEntry(
            "The application was not let do this.",
            "Ask for a scope that covers it, such as `patient/Observation.rs`, and log in again.",
        ),
        "gateway.stale": CatalogueEntry(
            "The request was meant for another state of the chart than the present one.",
            "Read the resource again, and decide anew.",
        ),
        "gateway.subscriptions_full": CatalogueEntry(
            "You have too many subscriptions at this FHIR endpoint, or everybody has together.",
            "`GET [base]/Subscription` lists yours. Delete what nobody waits for, or put several patients into one "
            "filter.",
        ),
        "gateway.subscriptions_unusable": CatalogueEntry(
            "The file with the subscriptions cannot be read or written.",
            "Look at the file that the message names: it needs room on the disk, and belongs to the node's user. "
            "Without it applications subscribe anew.",
        ),
        "gateway.too_costly": CatalogueEntry(
            "The answer would be larger than the FHIR endpoint puts into one.",
            "Ask for fewer types with `_type`, or for what is newer with `_since`; a Group's charts go out with "
            "`Group/[id]/$export`.",
        ),
        "gateway.too_often": CatalogueEntry(
            "You asked who patients are as often as one person may within an hour.",
            "Wait. A list of many patients goes to the FHIR endpoint as a Group, with their record numbers.",
        ),
        "gateway.unauthorised": CatalogueEntry(
            "The request has no token, or one that is unknown or has ended.",
            "Log in again. `[base]/.well-known/smart-configuration` says where.",
        ),
        "gateway.unreachable": CatalogueEntry(
            "The institution's node does not answer, or the network does not decide at the moment. Charts of the "
            "institution's own that are open stay open.",
            "Try again after the time that the answer names. `consilium node status` shows what the node lacks.",
        ),
        "gateway.unsupported_media": CatalogueEntry(
            "The body of the request is of a type that the FHIR endpoint does not read there.",
            "Send `application/fhir+json`, and a search as `application/x-www-form-urlencoded`.",
        ),
        "staffroom.changed_elsewhere": CatalogueEntry(
            "The same text was changed in another window.",
            "Open it again: the page shows what is kept. What you typed here stays in this window until you leave it.",
        ),
        "staffroom.full": CatalogueEntry(
            "The institution keeps no more unfinished texts or handovers of this person, or none so long.",
            "Finish some, or make this one shorter.",
        ),
        "staffroom.unknown_code": CatalogueEntry(
            "No emergency waits for a signature under this code: it is mistyped, or its ten minutes are over.",
            "Compare it with the other screen, or let the first person begin again.",
        ),
    },
    "Following a hospital's FHIR server": {
        "following.bad_answer": CatalogueEntry(
            "The hospital's FHIR server answered something that FHIR does not know, or that has no end.",
            "Ask whoever runs the server, with what the message names. It is asked again by itself.",
        ),
        "following.bad_list": CatalogueEntry(
            "An opt-out list on the hospital's FHIR server is incomplete, or has a member that the connector cannot "
            "interpret. The connector imports nothing until the list is corrected.",
            "Correct the list that the message names. List each patient as `Patient/ID` or by an identifier. If a "
            "member is another Group, remove it and give that Group as a further opt-out list.",
        ),
        "following.bad_source": CatalogueEntry(
            "The hospital's FHIR server cannot be followed as the options or `[follow]` say.",
            "Correct what the message names.",
        ),
        "following.busy": CatalogueEntry(
            "The hospital's FHIR server asks for a pause.",
            "Nothing to do: it is asked again when it says. If that goes on, raise `every_s` in `[follow]`, or ask "
            "whoever runs the server for a higher limit.",
        ),
        "following.denied": CatalogueEntry(
            "The hospital's FHIR server does not let us read.",
            "Register the public key there that `consilium gateway follow --new-key` showed, with the client id and a "
            "scope such as `system/*.rs`.",
        ),
        "following.elsewhere": CatalogueEntry(
            "The hospital's FHIR server sends us to a host that nobody named, and a token would go there.",
            "If the host is the hospital's, name it in `hosts` of `[follow]`.",
        ),
        "following.many_gone": CatalogueEntry(
            "A great part of what came from the hospital's FHIR server is there no more. Another database answers, "
            "more likely than that somebody deleted all of it. Nothing was taken out.",
            "Look at the server. If it was deleted indeed, run `consilium gateway follow` once with `--confirm-gone`.",
        ),
        "following.undecided": CatalogueEntry(
            "What came from the hospital's FHIR server is safe on this node's disk, and the ledger has not taken it in "
            "time. Nothing is lost.",
            "Put right what the message names; `consilium doctor` looks at the node and the network. Then run "
            "`consilium gateway follow` again: it records what waits, and nothing twice.",
        ),
        "following.unreachable": CatalogueEntry(
            "The hospital's FHIR server does not answer, or fails.",
            "Check the address and the network between. It is asked again by itself.",
        ),
        "following.unsuited": CatalogueEntry(
            "The hospital's FHIR server cannot say what changed: it has neither `$export` nor searches, or speaks "
            "another release of FHIR.",
            "Follow another address of it, such as the one for R4, or import its exports: `consilium records import`.",
        ),
        "following.untrusted": CatalogueEntry(
            "The certificate of the hospital's FHIR server is not one that this machine trusts.",
            "Give the certificate of who signs the hospital's as `ca_file` in `[follow]`.",
        ),
        "following.unusable": CatalogueEntry(
            "The file that says what came from the hospital's FHIR server cannot be read or written.",
            "Check the disk. If the file is damaged, remove its folder: everything is read once more, and nothing is "
            "recorded twice.",
        ),
    },
    "HL7 v2 over MLLP": {
        "mllp.nobodys": CatalogueEntry(
            "No number in PID-3 says whose the message is.",
            "Send the patient's record number: without one, later messages could not be told to be the same patient's.",
        ),
        "mllp.not_framed": CatalogueEntry(
            "What a sender sends does not begin as MLLP messages do, with the character VT (0x0b).",
            "Set the sender to MLLP, also called LLP or LLTP.",
        ),
        "mllp.not_production": CatalogueEntry(
            "MSH-11 says that the message is for training or debugging.",
            "Send P for real patients. Try messages out on a network of their own: `consilium demo` makes one.",
        ),
        "mllp.other_kind": CatalogueEntry(
            "The message is none of those that are taken over MLLP: ADT, ORU, MDM and VXU.",
            "Leave other messages out of this interface.",
        ),
        "mllp.other_version": CatalogueEntry(
            "MSH-12 names no version 2 of HL7.",
            "Send version 2.1 to 2.9. HL7 version 3 is imported as C-CDA documents.",
        ),
        "mllp.too_large": CatalogueEntry(
            "The message exceeds its limit, or never ends.",
            "Send large files apart from the message. If it is not large, see whether the sender ends it (FS, 0x1c).",
        ),
        "mllp.unfinished": CatalogueEntry(
            "A message broke off before its end (FS), or took too long.",
            "The sender sends it again. If it happens often, look at the network between the two.",
        ),
        "mllp.unnumbered": CatalogueEntry(
            "The message has no number (MSH-10), so that no answer could say which one it is for.",
            "Set the sender to number its messages.",
        ),
        "mllp.unusable": CatalogueEntry(
            "The file of what senders have said so far cannot be read or written.",
            "Check `messages.sqlite` in the folder `gateway` of the node's data: its permissions, and the disk.",
        ),
    },
    "Searching a FHIR endpoint": {
        "search.bad_cursor": CatalogueEntry(
            "The address of a next page belongs to somebody else or to an earlier run of the endpoint, or was changed.",
            "Search again from the first page.",
        ),
        "search.bad_value": CatalogueEntry(
            "A search parameter has a value that it cannot have.",
            "Correct the value that the message names. A comma, a dollar sign or a bar that belongs to the value has a "
            "backslash before it.",
        ),
        "search.no_patient": CatalogueEntry(
            "The search names no patient, and you have no chart open.",
            "Name the patient, as in `Observation?patient=[id]`; `Patient/$match` finds the id. A search looks into "
            "charts, never into the whole network.",
        ),
        "search.over_limit": CatalogueEntry(
            "The search has more parameters, values or steps than the endpoint takes, or would bring too much along.",
            "Divide it into several searches. The message names the limit.",
        ),
        "search.unknown_parameter": CatalogueEntry(
            "The type of resource has no such search parameter.",
            "`GET [base]/metadata` lists them. With the header `Prefer: handling=lenient`, unknown ones are ignored.",
        ),
        "search.unsupported": CatalogueEntry(
            "The search parameter has no such modifier here.",
            "Leave the modifier out, and choose among what comes. With the header `Prefer: handling=lenient`, such "
            "parameters are ignored.",
        ),
    },
    "Logins at a FHIR endpoint": {
        "smart.bad_client": CatalogueEntry(
            "An application cannot be registered like this.",
            "Correct what the message names. `consilium gateway clients add --help` has an example.",
        ),
        "smart.bad_keys": CatalogueEntry(
            "What was given as the keys of an application or of a login is no set of public keys (JWKS).",
            'Give `{"keys": […]}` with public keys alone: RSA for RS384, P-384 for ES384.',
        ),
        "smart.busy": CatalogueEntry(
            "As many logins or applications as the endpoint has room for are at it.",
            "Try again in a minute.",
        ),
        "smart.client_exists": CatalogueEntry(
            "An application of this id is registered already.",
            "Remove it first, or choose another id.",
        ),
        "smart.demo_is_local": CatalogueEntry(
            "The login without a password works on this computer alone, and others could reach it.",
            "Name the institution's OpenID Connect provider as `issuer` in `[login]`, or listen on 127.0.0.1.",
        ),
        "smart.login_failed": CatalogueEntry(
            "The institution's login did not say who somebody is.",
            "Log in again. If that fails too, compare `[login]` with what the provider has of this endpoint.",
        ),
        "smart.no_login": CatalogueEntry(
            "The endpoint knows no login for people.",
            "Name the institution's OpenID Connect provider as `issuer` in `[login]`.",
        ),
        "smart.store_unusable": CatalogueEntry(
            "The file with the logins cannot be read or written.",
            "Look at the file that the message names: it needs room on the disk, and belongs to the node's user. "
            "Without it everybody logs in again, and staff is named anew.",
        ),
        "smart.unknown_client": CatalogueEntry(
            "No application of this id is registered.",
            "`consilium gateway clients list` shows those that are.",
        ),
        "smart.unknown_person": CatalogueEntry(
            "The login knows this person, but the endpoint does not know which practitioner they are.",
            "The operator says so with `consilium gateway staff add`, or lets the endpoint enrol staff: `enrols_staff` "
            "in `[login]`.",
        ),
        "smart.unreachable": CatalogueEntry(
            "An address of the institution's login, or of an application's keys, does not answer as it should.",
            "Open the address that the message names from this computer. Correct it in `[login]`, or register the "
            "application anew.",
        ),
    },
}
declare_areas(AREAS)
