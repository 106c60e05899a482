"""Letters that their addressee cannot read, and the two remedies.

`collector` finds the letters that name an addressee, and `refresh` works out whether each can be read and tells the
sender, the patient and the addressee. `releases` has the consent for one letter, and `copies` the shortened copy.
`arrivals` puts another member's letter into the addressee's inbox.
"""
