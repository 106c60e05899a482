"""FHIR over HTTP: routes, media types, and refusals as OperationOutcomes.

What several parts of the endpoint need to answer a request stands here too: `asking` says who asks, `answering` writes
a resource as the request wants it, `bundles` puts several together, `outcomes` turns a refusal into its status. Modules
here know open charts, and no other part.
"""
