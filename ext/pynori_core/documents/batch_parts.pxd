"""Takes a batch apart by the buckets of its commands, and turns commands into values that can go to another node."""

cdef enum:                             # in the place of a bucket
    BUCKET_LOCAL = -1                  # the command is bookkeeping of the instance that was given the batch
    BUCKET_ANY = -2                    # a put whose id any shard can complete
    BUCKET_ALL = -3                    # a deletion by prefix

# The bucket of a command's document, or one of the above.
cdef int command_bucket(const Command* command) noexcept nogil
