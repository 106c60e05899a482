"""Follows the hospital's own FHIR server: what is recorded, corrected and deleted there comes in by itself.

    asking       one request after another: bounded, and tried again
    login        who we are there (SMART Backend Services)
    served       what the server can do
    versions     a resource as far as following needs it
    known        what came before, and how far we are: one SQLite file
    handing      from versions to deliveries on the road (`ingest.queue.api`)
    patients     who stays out
    searching    all pages of a search, though they change meanwhile
    polling      what changed, by searches
    exporting    what changed, by Bulk Data
    deletions    what was deleted, by the server's history
    comparing    what is there no more, and what was missed, by comparing ids
    rounds       all of it, one round after another

A place in the hospital's time moves only once the road has what came before it. So a process that is killed reads some
pages again, and knows again what it meets there.
"""
