"""A hospital's patient lists (Group or List), for example for a ward or a clinic.

`list_store` stores the lists, `members` resolves their patients, and `list_charts` opens their charts. Access is
decided and logged per patient, and denied patients are omitted without any indication.
"""
