"""Decide whether two sets of demographics describe one person.

`check_people` is the identity check for a record that arrives under a patient's number.
`likeness` and `candidate_keys` find the possible duplicates that staff are offered. They never join two patients.
The module `discovery` decides whether another member's patient is one of ours.
"""

from consilium.formats.person_matching.check import IdentityCheck, check_people, named_person
from consilium.formats.person_matching.names import is_generation
from consilium.formats.person_matching.scoring import Likeness, candidate_keys, likeness

__all__ = [
    "IdentityCheck",
    "Likeness",
    "candidate_keys",
    "check_people",
    "is_generation",
    "likeness",
    "named_person",
]
