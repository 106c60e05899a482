"""Run one gateway as several processes behind one port (ADR 60).

The supervisor accepts connections, and passes them to the request workers in turn. Those forward FHIR writes to the
write workers, which also run the recorder and the background jobs. Every worker is a whole gateway, and shares its
state through the database as gateways on different machines do.
"""
