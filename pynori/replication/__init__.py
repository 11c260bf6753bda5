"""Replication: the links that carry the items of one database instance to another, and the resolution of conflicts.

These terms recur. PROTOCOL.md has the messages and the rules.

- An *instance* is one node's copy of a database, and a *group* is all instances of one database.
- A *link* is a connection on which one instance, the sender, streams its items to another, the receiver. It opens with
  a *hello*, a JSON object that describes the sender.
- A *position* is an etag of the sender, up to which the receiver needs no more items. The receiver stores it.
- A *vector* is a change vector, of one version or of a whole database.
- *Extensions* are what a document has besides its content, such as attachments, counters and time series.
"""
