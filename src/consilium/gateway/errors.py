"""The error codes of the FHIR endpoint, SMART, the FHIR connector and the MLLP listener."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "A FHIR endpoint": {
        "gateway.bad_request": CatalogueEntry(
            "The FHIR request is malformed or contains an invalid value.",
            "Correct the problem shown in the message. `GET [base]/metadata` lists what the endpoint "
            "supports.",
        ),
        "gateway.deleted": CatalogueEntry(
            "The resource has been deleted, or moved to another patient's chart.",
            "Remove your copy. `[type]/[id]/_history` lists the earlier versions.",
        ),
        "gateway.denied": CatalogueEntry(
            "You may not read this patient's chart for this purpose, or the patient does not exist.",
            "Ask the patient for consent, or have the treatment relationship attested. If life is at risk, "
            "break the glass with `POST [base]/Patient/[id]/$break-the-glass` and send the header "
            "`Purpose-Of-Use: BTG`.",
        ),
        "gateway.reason_required": CatalogueEntry(
            "You have no treatment relationship with this patient, so you must state why you open the chart.",
            "Open the chart in the portal and state your reason, or send it in the header `Access-Reason`. The patient "
            "sees the reason. In an emergency, send `Purpose-Of-Use: BTG` instead.",
        ),
        "gateway.drafts_full": CatalogueEntry(
            "Too many draft consents await a signature, either for this patient or at this endpoint.",
            "Ask the patients to sign them, or withdraw some with `DELETE Consent/[id]`. Drafts expire after 30 days.",
        ),
        "gateway.ended": CatalogueEntry(
            "Your access to this patient's chart has expired, and an application's automatic polling does "
            "not renew it.",
            "Open the patient again: `GET [base]/Patient/[id]` requests a new access decision.",
        ),
        "gateway.hook_refused": CatalogueEntry(
            "The webhook URL is not allowed by this FHIR endpoint.",
            "Use a public `https://` URL. To use an internal address, ask the node operator to add its "
            "network to `hook_networks` in the `[gateway]` configuration section.",
        ),
        "gateway.in_progress": CatalogueEntry(
            "Another request with the same idempotency key is still running.",
            "Repeat the request with the same key in a few seconds, to receive that request's response.",
        ),
        "gateway.key_reused": CatalogueEntry(
            "The idempotency key has already been used for a request with another URL or body.",
            "Send a new `Idempotency-Key` with each new request. Reuse a key only to retry the same request.",
        ),
        "gateway.no_permission": CatalogueEntry(
            "The access token lacks the scope for this route, or the staff member lacks the role.",
            "Ask the operator to register the client with the scope that the message names, or to give you the "
            "role with `consilium gateway staff roles`.",
        ),
        "gateway.response_gone": CatalogueEntry(
            "The request with this idempotency key has been carried out, but its response is not stored, because "
            "a patient's data has been erased since or because it was too large.",
            "Do not send the request again with a new key. Read the current state instead.",
        ),
        "gateway.too_large": CatalogueEntry(
            "The request's body exceeds the size limit of this route.",
            "Split the content into several requests. `/apps/openapi.json` gives each route's limit.",
        ),
        "gateway.no_format": CatalogueEntry(
            "The FHIR endpoint does not support any of the response formats that the request accepts.",
            "Accept `application/fhir+json` or `application/fhir+xml`, in FHIR version 4.0.",
        ),
        "gateway.not_patched": CatalogueEntry(
            "The patch cannot be applied to the current version of the resource.",
            "Read the resource again and create the patch for that version.",
        ),
        "gateway.not_found": CatalogueEntry(
            "The resource does not exist, you may not read it, or the FHIR endpoint does not serve this URL.",
            "Check the resource type and id. To list a chart's resources, use a search or "
            "`Patient/[id]/$everything`.",
        ),
        "gateway.out_of_scope": CatalogueEntry(
            "The application's SMART scopes do not allow this request.",
            "Request a scope that covers it, such as `patient/Observation.rs`, and log in again.",
        ),
        "gateway.stale": CatalogueEntry(
            "The request is based on an outdated version of the chart or resource.",
            "Read the resource again, and retry if the change still applies.",
        ),
        "letters.not_releasable": CatalogueEntry(
            "A release would not open exactly this letter, or the patient has too many consents for its addressee.",
            "Ask whether she has blocked the addressee or withheld the letter. She can revoke an older release, or "
            "permit the letter's category. Otherwise, send a shortened copy.",
        ),
        "letters.still_sensitive": CatalogueEntry(
            "The shortened copy still has a sensitive passage or text that the screen cannot read, so it was not sent.",
            "Change or remove the passages that the error quotes, and send the copy again.",
        ),
        "gateway.subscriptions_full": CatalogueEntry(
            "Your subscription limit, or the total limit of this FHIR endpoint, has been reached.",
            "List your subscriptions with `GET [base]/Subscription`. Delete unused ones, or combine several "
            "patients in one filter.",
        ),
        "gateway.subscriptions_unusable": CatalogueEntry(
            "An earlier release's `subscriptions.sqlite` cannot be read.",
            "Stop the earlier release's endpoint, and check that the node's user owns the file. If you delete the "
            "file, applications must subscribe again.",
        ),
        "gateway.too_costly": CatalogueEntry(
            "The response would exceed the FHIR endpoint's size limit.",
            "Narrow the request with `_type` or `_since`. For the charts of a Group, use "
            "`Group/[id]/$export`.",
        ),
        "gateway.too_often": CatalogueEntry(
            "You have reached a rate limit, such as the limit on reads or on patient lookups.",
            "Try again later. To read the charts of many patients, export a Group that lists them.",
        ),
        "gateway.unauthorised": CatalogueEntry(
            "The access token is missing, unknown or expired.",
            "Log in again. `[base]/.well-known/smart-configuration` lists the authorisation endpoints.",
        ),
        "gateway.not_logged": CatalogueEntry(
            "The read was refused, because neither the database nor the gateway's disk could store its log entry.",
            "Retry later. The operator must restore the database, or free space in the gateway's folder.",
        ),
        "gateway.worker_lost": CatalogueEntry(
            "One of the gateway's worker processes has ended. A write that it was handling may have been stored.",
            "Repeat the same request; it is recorded once. The operator finds the cause in the gateway's log.",
        ),
        "gateway.records_missing": CatalogueEntry(
            "Records that you may read are missing from the institutions that should hold them, and this request "
            "needs the whole chart.",
            "Ask the records' author to send them again. Its operator lists them with `consilium backup missing`.",
        ),
        "gateway.unreachable": CatalogueEntry(
            "The gateway cannot answer at present. For example, its node is not responding, the network cannot make "
            "access decisions, or the custodians are still copying a record. If the node runs but is cut off, staff "
            "can still read and write this institution's own records.",
            "Retry after the time in the `Retry-After` header. Run `consilium node status` to check the "
            "node.",
        ),
        "gateway.unsupported_media": CatalogueEntry(
            "The FHIR endpoint does not accept this content type at this URL.",
            "Send `application/fhir+json`, and a search as `application/x-www-form-urlencoded`.",
        ),
        "staffroom.changed_elsewhere": CatalogueEntry(
            "This draft was changed in another window.",
            "Reopen the draft to see the saved version. Your text stays in this window until you leave the "
            "page.",
        ),
        "staffroom.full": CatalogueEntry(
            "You have too many saved drafts or handovers, or this one is too long.",
            "Complete some of them, or shorten this one.",
        ),
        "staffroom.unknown_code": CatalogueEntry(
            "No emergency access request has this co-signature code. The code is mistyped, or it expired "
            "after ten minutes.",
            "Check the code on your colleague's screen, or ask them to start again.",
        ),
    },
    "The FHIR connector": {
        "following.bad_answer": CatalogueEntry(
            "The hospital's FHIR server returned a response that is not valid FHIR, or that never ends.",
            "Report the message to the server's administrator. The connector retries automatically.",
        ),
        "following.bad_list": CatalogueEntry(
            "An opt-out list on the hospital's FHIR server is incomplete, or has a member that the connector cannot "
            "interpret. The connector imports nothing until the list is corrected.",
            "Correct the list that the message names. List each patient as `Patient/ID` or by an identifier. If a "
            "member is another Group, remove it and give that Group as a further opt-out list.",
        ),
        "following.bad_source": CatalogueEntry(
            "The FHIR connector's options or `[follow]` settings are invalid.",
            "Correct the setting shown in the message.",
        ),
        "following.busy": CatalogueEntry(
            "The hospital's FHIR server is rate-limiting the connector.",
            "No action is needed: the connector retries after the requested delay. If this continues, "
            "increase `every_s` in `[follow]`, or ask the server's administrator for a higher limit.",
        ),
        "following.denied": CatalogueEntry(
            "The hospital's FHIR server denied the connector access.",
            "On that server, register the public key printed by `consilium gateway follow --new-key`, with "
            "the client id and a scope such as `system/*.rs`.",
        ),
        "following.elsewhere": CatalogueEntry(
            "The hospital's FHIR server referred to a host that is not configured. The connector will not "
            "send its token there.",
            "If the host belongs to the hospital, add it to `hosts` in `[follow]`.",
        ),
        "following.export_failed": CatalogueEntry(
            "The hospital's FHIR server reported that an export is incomplete.",
            "Look for the cause in the server's log. The connector keeps what arrived, and requests the same period "
            'again. To use searches instead, set `by = "search"` in `[follow]`.',
        ),
        "following.many_gone": CatalogueEntry(
            "A large share of the imported resources is missing from the hospital's FHIR server. The server "
            "may be using the wrong database, so the connector has not withdrawn any records.",
            "Check the server. If the resources really were deleted, run `consilium gateway follow` once "
            "with `--confirm-gone`.",
        ),
        "following.undecided": CatalogueEntry(
            "The resources from the hospital's FHIR server are saved on this node, but the ledger did not "
            "record them in time. Nothing is lost.",
            "Fix the problem shown in the message; `consilium doctor` checks the node and the network. Then "
            "run `consilium gateway follow` again. It records the pending resources without duplicates.",
        ),
        "following.unreachable": CatalogueEntry(
            "The hospital's FHIR server is unreachable or returned a server error.",
            "Check the URL and the network connection. The connector retries automatically.",
        ),
        "following.unsuited": CatalogueEntry(
            "The hospital's FHIR server cannot report changes: it supports neither `$export` nor search, or "
            "it uses a FHIR release other than R4.",
            "Use another base URL of the server, such as its R4 URL, or import its exports with `consilium "
            "records import`.",
        ),
        "following.untrusted": CatalogueEntry(
            "This machine does not trust the TLS certificate of the hospital's FHIR server.",
            "Set `ca_file` in `[follow]` to the certificate of the hospital's certificate authority.",
        ),
        "following.unusable": CatalogueEntry(
            "The FHIR connector's state from an earlier release is damaged.",
            "Delete its folder in `data/following`. The connector then reads everything again, without creating "
            "duplicates.",
        ),
    },
    "HL7 v2 over MLLP": {
        "mllp.nobodys": CatalogueEntry(
            "PID-3 contains no usable patient identifier.",
            "Send the patient's medical record number in PID-3. It is needed to match later messages to the "
            "same patient.",
        ),
        "mllp.not_framed": CatalogueEntry(
            "The data does not start with the MLLP start character VT (0x0b).",
            "Configure the sender to use MLLP, also called LLP or LLTP.",
        ),
        "mllp.not_production": CatalogueEntry(
            "MSH-11 is not the processing id that the sender's profile expects, which is P by default.",
            "Set MSH-11 to P for real patients. Send test messages to a separate network, and set "
            "`processing_id` in the sender's profile there.",
        ),
        "mllp.other_kind": CatalogueEntry(
            "This message type is not supported.",
            "Filter this type out of the interface. To keep such messages for review, set `unsupported_types` to "
            "`hold` in the sender's profile.",
        ),
        "mllp.other_version": CatalogueEntry(
            "MSH-12 is not an HL7 version 2 number.",
            "Send version 2.1 to 2.9. HL7 version 3 is imported as C-CDA documents.",
        ),
        "mllp.too_large": CatalogueEntry(
            "The message exceeds the size limit or has no end character.",
            "Send large attachments separately. If the message is small, check that the sender ends it with "
            "FS (0x1c).",
        ),
        "mllp.unfinished": CatalogueEntry(
            "The message was cut off before its end character (FS), or timed out.",
            "Resend the message. If this happens often, check the network connection.",
        ),
        "mllp.unnumbered": CatalogueEntry(
            "The message has no control ID (MSH-10), so it cannot be acknowledged.",
            "Configure the sender to set a control ID in each message.",
        ),
        "mllp.unusable": CatalogueEntry(
            "The MLLP listener's message store from an earlier release is damaged.",
            "Restore `data/gateway/messages.sqlite` from a copy, and run `consilium node migrate`.",
        ),
    },
    "Searching a FHIR endpoint": {
        "search.bad_cursor": CatalogueEntry(
            "The paging link was modified, belongs to another user, or was issued before the endpoint "
            "restarted.",
            "Search again from the first page.",
        ),
        "search.bad_value": CatalogueEntry(
            "A search parameter has an invalid value.",
            "Correct the value shown in the message. Escape a literal comma, dollar sign or vertical bar "
            "with a backslash.",
        ),
        "search.no_patient": CatalogueEntry(
            "The search does not specify a patient, and you have no chart open.",
            "Specify the patient, as in `Observation?patient=[id]`. `Patient/$match` finds the id. Searches "
            "cover individual charts, never the whole network.",
        ),
        "search.over_limit": CatalogueEntry(
            "The search has too many parameters, values or chained steps, or would include too many "
            "resources.",
            "Split it into several searches. The message shows the limit.",
        ),
        "search.unknown_parameter": CatalogueEntry(
            "This resource type does not have that search parameter.",
            "`GET [base]/metadata` lists the parameters. To ignore unknown ones, send the header `Prefer: "
            "handling=lenient`.",
        ),
        "search.unsupported": CatalogueEntry(
            "This modifier is not supported for the search parameter.",
            "Remove the modifier and filter the results in your client.",
        ),
    },
    "Logins at a FHIR endpoint": {
        "smart.bad_client": CatalogueEntry(
            "The SMART application's registration details are invalid.",
            "Correct the value shown in the message. `consilium gateway clients add --help` has an example.",
        ),
        "smart.bad_keys": CatalogueEntry(
            "The keys of the application or identity provider are not a valid public JSON Web Key Set "
            "(JWKS).",
            'Provide `{"keys": […]}` with public keys only: RSA for RS384, or P-384 for ES384.',
        ),
        "smart.busy": CatalogueEntry(
            "The endpoint has reached its limit of concurrent logins or applications.",
            "Try again in a minute.",
        ),
        "smart.client_exists": CatalogueEntry(
            "An application with this client id is already registered.",
            "Remove it first, or choose another id.",
        ),
        "smart.demo_is_local": CatalogueEntry(
            "The passwordless demo login is for local use only, but the endpoint is reachable from other "
            "computers.",
            "Set `issuer` in `[login]` to the institution's OpenID Connect provider, or listen on 127.0.0.1.",
        ),
        "smart.login_failed": CatalogueEntry(
            "The institution's identity provider did not authenticate the user.",
            "Log in again. If that fails, check that `[login]` matches this endpoint's registration at the "
            "provider.",
        ),
        "smart.other_account": CatalogueEntry(
            "The login is linked to another account at the identity provider.",
            "If both accounts belong to one person, the operator runs `consilium gateway staff relink NAME`.",
        ),
        "smart.no_group": CatalogueEntry(
            "The user is in none of the directory's groups that may log in here.",
            "Ask your administrator to add you to a group. The operator lists the groups in `[login] group_roles`.",
        ),
        "smart.directory_role": CatalogueEntry(
            "Only the directory's groups give this role.",
            "Change the person's groups at the identity provider, or remove the role from `[login] group_roles`.",
        ),
        "smart.login_taken": CatalogueEntry(
            "A member of staff already has this login.",
            "Change that person's roles instead, or check the spelling of the login.",
        ),
        "smart.roles_changed": CatalogueEntry(
            "Someone else has changed this person's roles in the meantime.",
            "Load the roles again, and repeat your change.",
        ),
        "smart.no_login": CatalogueEntry(
            "No identity provider is configured for staff logins.",
            "Set `issuer` in `[login]` to the institution's OpenID Connect provider.",
        ),
        "smart.no_portal": CatalogueEntry(
            "The gateway knows no portal in which a patient can approve the application.",
            "Start the node before the gateway. If the node is on another machine, set `portal_urls` in `[gateway]`.",
        ),
        "smart.store_unusable": CatalogueEntry(
            "An earlier release's `logins.sqlite` cannot be read.",
            "Stop the earlier release's endpoint, and check that the node's user owns the file. If you delete the "
            "file, staff must be added again and all users must log in again.",
        ),
        "smart.suspended": CatalogueEntry(
            "A restore from a backup has suspended all applications until the operator confirms them.",
            "Try again later. The operator reviews the registered clients and staff, and runs "
            "`consilium database confirm`.",
        ),
        "smart.unknown_client": CatalogueEntry(
            "No application with this client id is registered.",
            "List the registered applications with `consilium gateway clients list`.",
        ),
        "smart.unknown_person": CatalogueEntry(
            "The user logged in, but their account is not linked to a practitioner.",
            "Ask the operator to link it with `consilium gateway staff add`, or to enable automatic "
            "enrolment with `enrols_staff` in `[login]`.",
        ),
        "smart.unreachable": CatalogueEntry(
            "The identity provider or an application's JWKS URL is unreachable or returned an invalid "
            "response.",
            "Test the URL from this computer. Correct it in `[login]`, or register the application again.",
        ),
    },
}
declare_areas(AREAS)
