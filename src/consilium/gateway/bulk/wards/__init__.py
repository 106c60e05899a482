"""A hospital's patient lists (Group or List), for example for a ward or a clinic.

`kept` stores the lists, `members` resolves their patients, and `together` opens their charts. Access is decided and
logged per patient, and denied patients are omitted without any indication.
"""
