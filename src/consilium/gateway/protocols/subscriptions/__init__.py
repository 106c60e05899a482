"""FHIR subscriptions. A notification discloses no more than the subscriber could read with a request.

`event_collector` follows the ledger's events and queues the relevant ones durably. `sources` checks the subscriber's
access at the time of sending, and `sender` delivers notifications in order to the addresses that `webhooks` allows.

An event is numbered when it is sent, so gaps do not reveal events that the subscriber may not see.

Source: Subscriptions R5 Backport 1.1.0 (hl7.org/fhir/uv/subscriptions-backport), for FHIR R4; FHIR R4
subscription.html.
"""
