"""The MLLP listener, which receives HL7 v2 messages and passes their records to the ingestion queue.

`listener` admits connections and `frames` splits them into messages. `handler` processes one message: `changes` works
out which records it creates or retracts, using the earlier messages in `message_store`. The sender receives an
acknowledgement only after the queue has stored the records on disk.
"""
