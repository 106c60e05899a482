"""FHIR over HTTP: routes, media types, authentication of requests, responses and OperationOutcomes.

These modules depend on open charts, and on no other part of the endpoint.
"""
