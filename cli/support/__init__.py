"""What `consilium support` gathers: what helps with a node's fault, and nothing that is secret or about a person.

Nothing is searched for secrets: what is not known to be harmless stays out. Numbers come with names that this program
gives them; a text comes as far as it stands in this program's own source (`known_messages`); each key or id
is called by a mark that means the same in the whole bundle, and nothing outside it (`redaction`).

`parts` has what is looked at, each by itself: one that fails keeps none of the others back. `bundle` writes them.
"""
