"""Subscriptions: news reaches who waits for it, and says no more than a request would.

    hearing      the ledger's events, by cursor; what may concern a subscription waits on the disk
    sources      what is new, looked at as the subscriber, at the moment in which it is told
    sending      one notification after another, to each hook, until it was taken
    hooks        where notifications may go
    routes       `Subscription` over HTTP

An event gets its number when it is told. So numbers have no gap for what somebody was not to know of.

Source: Subscriptions R5 Backport 1.1.0 (hl7.org/fhir/uv/subscriptions-backport), for FHIR R4.
"""
