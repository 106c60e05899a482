"""Trials with people: consent by versions, randomisation that anyone runs again, data with its whole trail.

Each line needs those above it alone:

    trial, papers, participants          what the ledger decides: who runs a trial, by which papers, who takes part
    drawing, recording, recruitment      arms; data, lock and reports; who is asked to take part
    contract                             all of it together
    refusals                             what clients refuse beside it
    lists, lots                          arms as they follow from two seeds, and a public draw: the same for everybody
    sealed, slip, trail, book            texts off the chain, a participant's key, rules of data, a site's own file
    published, odm, spreadsheet, fhir    files of and for other programs
    looking, numbers, publishing         a trial as it stands; one person once; documents
    fitting, recruiting                  who may take part, and asking them
    keeping, entering, importing         what the keeper does, and a site
    results, safety, emergency           results by arm; reactions and openings; the desk at night
    client                               a function for each operation
    typed, words, commands               what people type, and what they are told
    demo, replay                         a demonstration, cases with known answers
"""
