"""The forms in which hospitals have health records, and how each becomes charts.

    a file's bytes  ->  its content  ->  documents  ->  resources  ->  one chart for each patient
                        content.py       a `Form`       checking.py    charts.py

`form.py` is what every form provides; `ingest/readers/registry.py` lists them. Another form is one module and a line
there.
"""
