"""Searching open charts, by HL7's parameters of FHIR R4.

Pure: open charts and a query in, a page out.

    parameters      what each name means for a type of resource
    query           names and values → criteria, order, what goes along
    index           what a chart's resources have for a parameter, found out once
    matching        which of them meet the criteria
    sorting, including, showing, cursors
    pages           all of it together
    bundles         a page as FHIR
    routes          the same over HTTP

How a value is read from a resource, and from a query, stands together for each kind: `tokens`, `dates`, `references`,
`texts`, `quantities`.
"""
