"""The MLLP listener, which receives HL7 v2 messages and passes their records to the ingestion queue.

`listener` admits connections and `frames` splits them into messages. `handler` acknowledges each one after
`delivery` has queued its records, and after the review queue has stored its `findings`. `changes` works out which
records a message creates or retracts, using the earlier messages in `message_store`.
"""
